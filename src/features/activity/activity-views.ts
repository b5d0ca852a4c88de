import type { ControlClient } from '../../postgres/control-client.ts';
import { FailureLog } from '../../runtime/failure-log.ts';
import type { Logger } from '../../runtime/log.ts';

interface Options {
  /** Returns a connection for short queries, or undefined if the database is not open. */
  readonly control: (database: string) => Pick<ControlClient, 'ask'> | undefined;
  /** Whether the cluster has reached SINCE_0_11. */
  readonly mayExtend: () => boolean;
  readonly log: Logger;
}

/**
 * Adds the client's address to a view multimaster.activity that a proxy before SINCE_0_11 has installed. That must wait
 * for the end of the upgrade, because such a proxy cannot start on a view with further columns.
 */
export class ActivityViews {
  readonly #options: Options;
  readonly #failures: FailureLog;
  /** For each database that was opened, whether its view is yet to be extended. */
  readonly #isDue = new Map<string, boolean>();

  constructor(options: Options) {
    this.#options = options;
    this.#failures = new FailureLog(options.log, 'could not add columns to multimaster.activity; retrying');
  }

  add(database: string): void {
    if (!this.#isDue.has(database)) this.#isDue.set(database, true);
  }

  async poll(): Promise<void> {
    const { control, mayExtend } = this.#options;
    if (!mayExtend()) return;
    for (const [database, isDue] of this.#isDue) {
      const client = isDue ? control(database) : undefined;
      if (client === undefined) continue;
      this.#isDue.set(database, false);
      await client.ask('SELECT multimaster.extend_activity()').catch((error: unknown) => {
        this.#isDue.set(database, true);
        this.#failures.add(error, { database });
      });
    }
  }
}
