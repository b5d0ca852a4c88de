import pg from 'pg';
import { Backend } from '../../src/wire/codes.ts';
import type { Rng } from '../sim/rng.ts';
import { HANG_TIMEOUT } from '../support/wait-for.ts';
import type { Outcome } from './checker/history.ts';
import { isUnknown } from '../faults/operations.ts';
import type { Doubt } from './doubts.ts';
import type { CommitOrder, Level } from './levels.ts';

/** The system that sessions connect to: a cluster, or a single server that counts as one node. */
export interface Target {
  readonly name: string;
  readonly uris: () => readonly string[];
  /** Whether the target supports multimaster.outcome(). */
  readonly reportsOutcomes: boolean;
  /** The `commit.order` of the nodes. */
  readonly order: CommitOrder;
}

export interface SessionOptions {
  readonly node: number;
  readonly level: Level;
  /** Whether commits wait until every node shows them. */
  readonly remoteApply: boolean;
  /** If given, the client drops its connection during some COMMITs, at times drawn from this generator. */
  readonly losses?: Rng | undefined;
}

/**
 * The probability of dropping the connection during a COMMIT, and the most milliseconds between COMMIT and the drop.
 */
const LOSS = 0.05;
const LOSS_WITHIN = 40;
/**
 * The pause in milliseconds before a retry on a node that is down or refuses writes. A busy loop would take processor
 * time from the other nodes.
 */
const RECONNECT = 50;

/** The last session number. A session gets a new number when it reconnects, because its node may have restarted. */
let processes = 0;

/** One client of one node, which connects again when its connection breaks. */
export class Session {
  readonly node: number;
  readonly #target: Target;
  readonly #options: SessionOptions;
  #client: pg.Client | undefined;
  #begun = 0;
  /**
   * The part of a COMMIT that the session will drop next: first the request, then the reply. These staged losses
   * produce both outcomes on a machine of any speed.
   */
  #staged: 'request' | 'reply' | undefined;
  process = 0;
  transactions = 0;
  /** The number of transactions with an unknown outcome. `doubts` lists those whose gid is known. */
  unknown = 0;
  readonly doubts: Doubt[] = [];
  /** The number of failed transactions by SQLSTATE, or by the message of a connection's error. */
  readonly failures: Record<string, number> = {};

  constructor(target: Target, options: SessionOptions) {
    this.#target = target;
    this.#options = options;
    this.node = options.node;
    this.#staged = options.losses && 'request';
  }

  /** True once the session has committed a transaction, and has had its staged losses. */
  get hasDoneEnough(): boolean {
    return this.transactions > 0 && this.#staged === undefined;
  }

  /**
   * Runs one transaction, and returns its outcome. A TypeError is rethrown, since it comes from neither PostgreSQL nor
   * the connection. If the outcome is `unknown` and the gid is known, `settle` is called after the run with the outcome
   * that the cluster reports.
   */
  async transact(body: (client: pg.Client) => Promise<unknown>, settle: Doubt['settle'] = ignore): Promise<Outcome> {
    let committing = false;
    let gid: string | undefined;
    try {
      const client = await this.#connect();
      await client.query(`BEGIN ISOLATION LEVEL ${this.#options.level}`);
      await body(client);
      gid = await this.#gidOf(client);
      committing = true;
      if (gid !== undefined && this.#staged !== undefined) this.#loseStaged(client);
      else this.#loseSoon(client);
      await client.query('COMMIT');
      this.transactions += 1;
      return 'committed';
    } catch (error) {
      await this.#recover(error);
      if (!committing || !isUnknown(error)) return 'aborted';
      this.unknown += 1;
      if (gid !== undefined) this.doubts.push({ gid, settle });
      return 'unknown';
    }
  }

  /** Runs a query outside a transaction block. Returns undefined if it fails. */
  async read<Row extends pg.QueryResultRow>(sql: string): Promise<Row[] | undefined> {
    try {
      return (await (await this.#connect()).query<Row>(sql)).rows;
    } catch (error) {
      await this.#recover(error);
      return undefined;
    }
  }

  /** Counts a failure, and makes the session usable again. */
  async #recover(error: unknown): Promise<void> {
    if (error instanceof TypeError) throw error;
    const isFromServer = error instanceof pg.DatabaseError;
    const code = isFromServer ? (error.code ?? '?') : `connection: ${(error as Error).message}`;
    this.failures[code] = (this.failures[code] ?? 0) + 1;
    const usable = isFromServer && (await this.#client?.query('ROLLBACK').then(yes, no));
    // Do not await the close, which is slow on a paused node.
    if (!usable) void this.end();
    if (!isFromServer || code === '57P03') await new Promise((resolve) => setTimeout(resolve, RECONNECT));
  }

  /**
   * Fetches the gid of every second transaction. Without a gid, an unknown outcome stays unknown, as it does in most
   * applications.
   */
  async #gidOf(client: pg.Client): Promise<string | undefined> {
    this.#begun += 1;
    if (!this.#target.reportsOutcomes || this.#begun % 2 === 0) return undefined;
    const { rows } = await client.query<{ gid: string }>('SELECT multimaster.current_gid() AS gid');
    return rows[0].gid;
  }

  #loseStaged({ connection: { stream } }: pg.Client): void {
    if (this.#staged === 'request') {
      this.#staged = 'reply';
      stream.destroy();
      return;
    }
    stream.removeAllListeners('data').once('data', (reply: Buffer) => {
      if (reply[0] === Backend.commandComplete) this.#staged = undefined;
      stream.destroy();
    });
  }

  #loseSoon(client: pg.Client): void {
    const { losses } = this.#options;
    if (losses?.chance(LOSS) === true) setTimeout(() => client.connection.stream.destroy(), losses.below(LOSS_WITHIN));
  }

  async #connect(): Promise<pg.Client> {
    if (this.#client !== undefined) return this.#client;
    const connectionString = this.#target.uris()[this.node - 1];
    const client = new pg.Client({ connectionString, connectionTimeoutMillis: HANG_TIMEOUT });
    client.on('error', () => undefined);
    this.#client = client;
    await client.connect();
    if (this.#options.remoteApply) await client.query('SET synchronous_commit = remote_apply');
    this.process = ++processes;
    return client;
  }

  async end(): Promise<void> {
    const client = this.#client;
    this.#client = undefined;
    await client?.end().catch(() => undefined);
  }
}

const ignore = () => undefined;
const yes = () => true;
const no = () => false;
