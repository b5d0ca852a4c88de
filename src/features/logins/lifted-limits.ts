import { LIFT_LIMIT, RESTORE_LIMITS } from '../../sql/lifted-limit.ts';
import { FailureLog } from '../../runtime/failure-log.ts';
import type { Logger } from '../../runtime/log.ts';

/** The connections that the proxy may open to a database while a client logs in. */
const MARGIN = 32;
/** The milliseconds after which a ticket expires, because its worker may have exited. */
const TICKET_TIME = 60_000;

type Run = (sql: string, values: unknown[]) => Promise<unknown>;

/** Lifts the server's own limit of a database while clients log in to it; see sql/lifted-limit.ts. */
export class LiftedLimits {
  readonly #run: Run;
  readonly #failures: FailureLog;
  readonly #tickets = new Map<number, { readonly database: string; readonly expiry: number }>();
  #lastTicket = 0;
  /** Whether a limit may be lifted without need. That is possible after a crash. */
  #mustRestore = true;

  /** `run` must run the statements in the order of the calls. */
  constructor(run: Run, log: Logger) {
    this.#run = run;
    this.#failures = new FailureLog(log, 'could not change the connection limit of a database for a login');
  }

  /** After a failure, the login proceeds under the server's stricter limit. */
  async begin(database: string): Promise<number> {
    const ticket = ++this.#lastTicket;
    this.#tickets.set(ticket, { database, expiry: performance.now() + TICKET_TIME });
    await this.#run(LIFT_LIMIT, [database, MARGIN + this.#tickets.size]).catch((error: unknown) =>
      this.#failures.add(error, { database }),
    );
    return ticket;
  }

  async end(ticket: number): Promise<void> {
    if (this.#tickets.delete(ticket)) await this.#restore();
  }

  /** Call this periodically while the server is up. */
  async poll(): Promise<void> {
    for (const [ticket, { expiry }] of this.#tickets) if (expiry < performance.now()) await this.end(ticket);
    if (this.#mustRestore) await this.#restore();
  }

  async #restore(): Promise<void> {
    this.#mustRestore = false;
    try {
      await this.#run(RESTORE_LIMITS, [[...this.#tickets.values()].map(({ database }) => database)]);
    } catch (error) {
      this.#mustRestore = true;
      this.#failures.add(error);
    }
  }
}
