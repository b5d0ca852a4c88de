import { ServerConnection, type ConnectionOptions } from '../../postgres/connection.ts';
import { LockSurvey } from './lock-survey.ts';
import { SharedWalIndex } from './wal-index.ts';

const MAX_CONNECTIONS = 3;
/** Milliseconds after which an unused connection is closed. */
const IDLE_TIMEOUT = 3000;

/**
 * The lock timeout is needed because the transaction whose locks are being listed may itself have locked a system
 * catalog. Commits do not wait for standbys, because these connections write nothing that a standby needs.
 */
const SETTINGS = { lock_timeout: '200ms', synchronous_commit: 'local' };

interface Shared {
  survey?: Promise<LockSurvey>;
  connection?: ServerConnection;
  idle?: NodeJS.Timeout;
  users: number;
}

/**
 * The connections that list the locks of one database's open transactions. Several callers can share a connection,
 * because each query runs in its own transaction. Their queries interleave, so a slow caller does not block the others.
 */
export class SurveyPool {
  readonly #options: ConnectionOptions;
  readonly #slot: () => string;
  readonly #walIndex: SharedWalIndex;
  readonly #all = new Set<Shared>();
  #isEnded = false;

  constructor(options: ConnectionOptions, slot: () => string, walIndex = new SharedWalIndex()) {
    this.#options = { ...options, settings: { ...options.settings, ...SETTINGS } };
    this.#slot = slot;
    this.#walIndex = walIndex;
  }

  async use<Result>(work: (survey: LockSurvey) => Promise<Result>): Promise<Result> {
    if (this.#isEnded) throw new Error('the database is not connected');
    const shared = this.#choose();
    clearTimeout(shared.idle);
    shared.users += 1;
    try {
      return await work(await (shared.survey ??= this.#open(shared)));
    } finally {
      if (--shared.users === 0) shared.idle = setTimeout(() => this.#close(shared), IDLE_TIMEOUT).unref();
    }
  }

  #choose(): Shared {
    const least = [...this.#all].sort((a, b) => a.users - b.users).at(0);
    if (least !== undefined && (least.users === 0 || this.#all.size === MAX_CONNECTIONS)) return least;
    const added: Shared = { users: 0 };
    this.#all.add(added);
    return added;
  }

  async #open(shared: Shared): Promise<LockSurvey> {
    try {
      shared.connection = await ServerConnection.connect(this.#options);
      if (this.#isEnded) throw new Error('the database is not connected');
      shared.connection.onClose(() => this.#all.delete(shared));
      return await LockSurvey.open(shared.connection, this.#slot(), this.#walIndex);
    } catch (error) {
      this.#close(shared);
      throw error;
    }
  }

  #close(shared: Shared): void {
    this.#all.delete(shared);
    shared.connection?.end();
  }

  end(): void {
    this.#isEnded = true;
    for (const shared of this.#all) this.#close(shared);
  }
}
