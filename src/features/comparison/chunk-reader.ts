import pLimit from 'p-limit';
import { COMPARE_EXACTLY } from '../../catalog/sql/fragments.ts';
import type { ServerObjects } from '../jobs/server-objects.ts';
import type { Reads } from '../../ports/reads.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import {
  DATABASE_ROLES,
  LARGE_OBJECT_IDS,
  OWNERS,
  PASSWORDS,
  ROLES,
  SERVER_OBJECTS,
  TYPE_OIDS,
  type Chunk,
  type Range,
} from './chunk.ts';

export interface ChunkReaderOptions {
  readonly connect: (database: string) => Promise<ControlClient>;
  readonly objects: Pick<ServerObjects, 'ownWrite'>;
  readonly reads: Pick<Reads, 'wait'>;
  /** Whether all nodes compare exact texts. A chunk that is read both before and after the change is skipped. */
  readonly isExact: () => boolean;
}

/** Statement timeout in milliseconds. It limits how long a read can block a schema statement. */
const READ_TIMEOUT = 2000;

const BEGIN = `BEGIN; SET LOCAL statement_timeout = ${READ_TIMEOUT}; SET LOCAL lock_timeout = '100ms'`;
const ROWS = 'SELECT multimaster.digest_rows($4, $1, $2, $3) AS chunk';
const SCHEMA = 'SELECT multimaster.digest_schema($1, $2, $3) AS chunk';
const OF_ROLES = 'SELECT multimaster.digest_roles($1) AS chunk';
const OF_PASSWORDS = 'SELECT multimaster.digest_passwords($1, $2) AS chunk';
const OF_SERVER_OBJECTS = 'SELECT multimaster.digest_server_objects() AS chunk';
const OF_OWNERS = 'SELECT multimaster.digest_owners() AS chunk';
const OF_TYPE_OIDS = 'SELECT multimaster.digest_type_oids() AS chunk';
const OF_LARGE_OBJECTS = 'SELECT multimaster.digest_large_object_ids($1, $2, $3) AS chunk';

function queryFor({ table, after, through }: Range, maxRows: number | null): [sql: string, values: unknown[]] {
  if (table === ROLES || table === DATABASE_ROLES) return [OF_ROLES, [table === ROLES]];
  if (table === PASSWORDS) return [OF_PASSWORDS, [after?.[0], after?.[1]]];
  if (table === SERVER_OBJECTS) return [OF_SERVER_OBJECTS, []];
  if (table === OWNERS) return [OF_OWNERS, []];
  if (table === TYPE_OIDS) return [OF_TYPE_OIDS, []];
  if (table === LARGE_OBJECT_IDS) return [OF_LARGE_OBJECTS, [after, through, maxRows]];
  return table === null ? [SCHEMA, [after, through, maxRows]] : [ROWS, [after, through, maxRows, table]];
}

/**
 * Computes digests of this node's data, for the comparison on this node and on its peers. No connection stays open
 * between reads.
 */
export class ChunkReader {
  readonly #options: ChunkReaderOptions;
  readonly #queue = pLimit(1);

  constructor(options: ChunkReaderOptions) {
    this.#options = options;
  }

  async tables(database: string): Promise<string[]> {
    const sql = 'SELECT multimaster.compared_tables() AS name';
    const { rows } = await this.#runSerially(database, (client) => client.ask<{ name: string }>(sql));
    return [...rows.map(({ name }) => name), LARGE_OBJECT_IDS];
  }

  /**
   * Returns the digests of a range. They reflect every commit that any node had made before the call. If `maxRows` is
   * given, the range ends after that many rows.
   */
  async read(range: Range, maxRows: number | null = null): Promise<Chunk | null> {
    await this.#awaitCommits();
    const { rows } = await this.#runSerially(range.database, async (client) => {
      await client.ask(this.#options.isExact() ? `${BEGIN}; ${COMPARE_EXACTLY}` : BEGIN);
      return await client.ask<{ chunk: Chunk | null }>(...queryFor(range, maxRows));
    });
    return rows[0].chunk;
  }

  async #awaitCommits(): Promise<void> {
    const { promise: woken, resolve: wake }: PromiseWithResolvers<void> = Promise.withResolvers();
    const wait = this.#options.reads.wait({ strict: true, after: undefined }, wake);
    await woken;
    if (wait.result instanceof Error) throw wait.result;
  }

  /** Runs `work` on a new connection, after all earlier calls. Closing the connection rolls back its transaction. */
  #runSerially<Result>(database: string, work: (client: ControlClient) => Promise<Result>): Promise<Result> {
    const { objects, connect } = this.#options;
    const run = async (): Promise<Result> => {
      const client = await connect(database);
      return await work(client).finally(() => client.end());
    };
    return this.#queue(() => objects.ownWrite(database, run));
  }
}
