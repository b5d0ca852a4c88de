/**
 * Describes which information about the cluster the client's next request needs, for example because it uses
 * multimaster.outcome() or multimaster.nodes. Only the proxy has this information, and features/questions.ts supplies
 * it to the backend.
 */
export interface Questions {
  /**
   * The gids that appear in the request's texts and parameters. Undefined if the request uses none of the proxy's
   * functions and views.
   */
  readonly names: ReadonlySet<string> | undefined;
  readonly asksViews: boolean;
  /** True if a statement mentions pg_prepared_xacts. */
  readonly prepared: boolean;
  readonly extended: boolean;
  /** True if the whole request has arrived: a Query, or all messages up to a Sync or Flush. */
  readonly whole: boolean;
}
