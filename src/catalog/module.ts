/**
 * The SQL that one file of `sql/` contributes to a database. Each part runs as a superuser, with `search_path` set to
 * `pg_catalog` and `session_replication_role` to `replica`.
 */
export interface CatalogModule {
  /** Creates the objects. An upgrade runs it again, over the objects of another version. */
  readonly install: string;
  /**
   * Opens objects of this module to ordinary roles, one object to a line. It runs after `install` of all modules. An
   * object that is not named here is closed. Each needs a reason in test/postgres/open-objects.ts.
   */
  readonly grants?: string;
  /**
   * Reverts what the module has changed outside schema `multimaster`, before that schema is dropped. It also runs in a
   * database where the module was never installed.
   */
  readonly uninstall?: string;
}
