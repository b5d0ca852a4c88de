import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import type { DatabasesInUse } from '../databases/databases-in-use.ts';
import { DatabaseDropped, HistoryServer, type HistoryAnswer, type HistoryRequest } from './history-server.ts';

interface LocalHistoryOptions {
  readonly databases: DatabasesInUse;
  /** Whether the cluster has dropped a database. False while PostgreSQL is not connected. */
  readonly isDropped: (database: string) => boolean;
  readonly committed: () => LogIndex;
}

/** The histories of all local databases, from which this node serves the catch-up of others. */
export class LocalHistory {
  readonly #options: LocalHistoryOptions;
  readonly #server = new HistoryServer((database) => this.#options.databases.get(database)?.history.source);

  constructor(options: LocalHistoryOptions) {
    this.#options = options;
  }

  /** The lowest log index at which any database's history begins; 0 if that is unknown. */
  get from(): LogIndex {
    return Math.min(...this.#options.databases.allKnown.map(({ history }) => history.source?.from ?? 0)) as LogIndex;
  }

  /** Returns the approximate number of bytes of WAL that this server has written since it committed a log entry. */
  walSince(index: LogIndex): number {
    return Math.max(0, ...[...this.#options.databases.values()].map((database) => database.history.walSince(index)));
  }

  async read(
    reader: NodeId,
    request: HistoryRequest,
  ): Promise<HistoryAnswer & { readonly databases?: readonly string[] }> {
    const { databases, isDropped, committed } = this.#options;
    const { database, headersOnly } = request;
    await databases.lost.need(database);
    if (databases.get(database) === undefined && isDropped(database)) throw new DatabaseDropped(database, committed());
    const answer = await this.#server.read(reader, request);
    return headersOnly ? { ...answer, databases: databases.allKnown.map(({ key }) => key) } : answer;
  }

  leave(database: string): void {
    this.#server.leave(database);
  }

  stop(): void {
    this.#server.stop();
  }
}
