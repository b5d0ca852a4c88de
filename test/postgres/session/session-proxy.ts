import pg from 'pg';
import pino from 'pino';
import { formatGid } from '../../../src/commit/gid.ts';
import { epoch, logIndex, nodeId, ZERO_LSN } from '../../../src/runtime/ids.ts';
import type { Gid, LogIndex } from '../../../src/runtime/ids.ts';
import { PgError } from '../../../src/runtime/errors.ts';
import type { SessionEvent } from '../../../src/session/context.ts';
import { HbaAccessCheck } from '../../../src/session/access/access-check.ts';
import { createListener } from '../../../src/session/frontend/listener.ts';
import type { Listener, ListenerOptions } from '../../../src/session/frontend/listener.ts';
import type { CommitOutcome, CommitRequest, Commits } from '../../../src/ports/commits.ts';
import type { ConflictVictim } from '../../../src/ports/conflicts.ts';
import type { ReadLevel, ReadNeeds, Reads, ReadWait } from '../../../src/ports/reads.ts';
import { idleLease } from '../../support/idle-lease.ts';
import type { AnnouncedDdl } from '../../../src/ports/schema.ts';
import type { SafetyNames } from '../../../src/sql/names.ts';
import { RetryQueue, type RetrySlot } from '../../../src/commit/retry-queue.ts';
import { ServerConnection } from '../../../src/postgres/connection.ts';
import { createCatalog } from '../../../src/catalog/install.ts';
import type { Lease } from '../../../src/ports/lease.ts';
import { TableFilter } from '../../../src/sql/table-filter.ts';
import { startPostgres } from '../../support/postgres.ts';
import type { TestPostgres, TestPostgresOptions } from '../../support/postgres.ts';

/** A fake read barrier that records each request. While `holds` is set, reads wait until release(). */
class PausableReads implements Reads {
  level: ReadLevel = 'local';
  provenUntil = Infinity;
  hasCommitsInFlight = false;
  readonly tablesInFlight = new TableFilter();
  holds = false;
  /** If set, every new wait fails with this error. */
  failing: PgError | undefined;
  readonly asked: ReadNeeds[] = [];
  readonly #waiters: (() => void)[] = [];

  get waiting(): number {
    return this.#waiters.length;
  }

  wait(needs: ReadNeeds, wake: () => void): ReadWait {
    this.asked.push(needs);
    const wait: { result: ReadWait['result']; cancel(): void } = {
      result: this.failing ?? (this.holds ? undefined : 'ready'),
      cancel: () => {
        wait.result ??= new PgError('57014', 'canceling statement due to user request');
        wake();
      },
    };
    if (wait.result === undefined)
      this.#waiters.push(() => {
        wait.result ??= 'ready';
        wake();
      });
    return wait;
  }

  release(): void {
    this.holds = false;
    for (const held of this.#waiters.splice(0)) held();
  }

  token(index?: LogIndex): string {
    return `test:${index ?? 7}`;
  }

  parseToken(text: string): LogIndex | undefined {
    return text.startsWith('test:') ? logIndex(Number(text.slice(5))) : undefined;
  }
}

/**
 * A fake one-node cluster that commits each prepared transaction at once on another connection. Tests can inject
 * failures.
 */
class LocalCommits implements Commits {
  readonly prepared: Gid[] = [];
  readonly failures: PgError[] = [];
  readonly revealed = new Set<Gid>();
  /** Maps a gid to the earlier transaction whose conflict priority it should inherit. */
  readonly seniors = new Map<Gid, Gid | undefined>();
  readonly reads = new PausableReads();
  readonly defaultLevel = 'on';
  readonly isFollower = false;
  readonly lease: Lease = {
    ...idleLease(),
    admit: () => this.refusingSerializable ?? logIndex(1),
  };
  turns: Pick<RetryQueue, 'enter'> = new RetryQueue(60_000);
  refusing: PgError | undefined;
  refusingReads: PgError | undefined;
  refusingSerializable: PgError | undefined;
  /** Replaces the coordinator's decision. The transaction commits if the result is undefined or 'committed'. */
  decide: (gid: Gid) => Promise<CommitOutcome | undefined> = () => Promise.resolve(undefined);
  readonly #pools: pg.Pool;
  #sequence = 0;

  constructor(server: { host: string; port: number }, database: string) {
    this.#pools = new pg.Pool({ ...server, user: 'postgres', database, max: 4 });
    this.#pools.on('error', () => undefined);
  }

  refusal(): PgError | undefined {
    return this.refusing;
  }

  readRefusal(): PgError | undefined {
    return this.refusingReads;
  }

  enterRetryQueue(senior: Gid, wake: () => void): RetrySlot {
    return this.turns.enter(senior, wake);
  }

  allocate(_database: string, senior?: Gid): Gid {
    const gid = formatGid({
      cluster: 'test',
      node: nodeId(1),
      epoch: epoch(1),
      sequence: ++this.#sequence,
      clock: Date.now(),
    });
    this.seniors.set(gid, senior);
    return gid;
  }

  reveal(gid: Gid): void {
    this.revealed.add(gid);
  }

  overview(): object {
    return {};
  }

  inDoubt(): readonly object[] {
    return [];
  }

  withdraw(gid: Gid): void {
    this.revealed.delete(gid);
  }

  outcome(name: string): Promise<string> {
    if (this.refusing !== undefined) return Promise.reject(this.refusing);
    return Promise.resolve(this.prepared.includes(name as Gid) ? 'committed' : 'in progress');
  }

  begin({ gid }: CommitRequest): ReturnType<Commits['begin']> {
    let settle: (outcome: CommitOutcome) => void = () => undefined;
    const outcome = new Promise<CommitOutcome>((resolve) => (settle = resolve));
    const prepared = (error: PgError | undefined): void => {
      if (error === undefined) void this.#finish(gid).then(settle);
      else {
        this.failures.push(error);
        settle({ type: 'aborted', error });
      }
    };
    return { prepared, interrupt: () => undefined, lost: () => undefined, outcome };
  }

  async #finish(gid: Gid): Promise<CommitOutcome> {
    this.prepared.push(gid);
    const decided = await this.decide(gid);
    const verb = decided === undefined || decided.type === 'committed' ? 'COMMIT' : 'ROLLBACK';
    await this.#pools.query(`${verb} PREPARED '${gid}'`);
    return decided ?? { type: 'committed', index: logIndex(this.#sequence) };
  }

  async end(): Promise<void> {
    await this.#pools.end();
  }
}

export interface SessionProxy {
  readonly postgres: TestPostgres;
  readonly port: number;
  readonly commits: LocalCommits;
  readonly listener: Listener;
  readonly announced: AnnouncedDdl[];
  readonly victims: Map<number, ConflictVictim>;
  readonly events: SessionEvent[];
  /** The result of the catalog analysis, which tests set by hand. */
  readonly names: { current: SafetyNames };
  connect(config?: pg.ClientConfig): Promise<pg.Client>;
  stop(): Promise<void>;
}

export const NO_NAMES: SafetyNames = { volatileNames: new Set(), taintedRelations: new Set() };

/** Starts a PostgreSQL server with only the client-facing part of the proxy in front of it. */
export async function startSessionProxy(
  postgresOptions: TestPostgresOptions = {},
  options: Partial<ListenerOptions> = {},
): Promise<SessionProxy> {
  const postgres = await startPostgres(postgresOptions);
  const proxy = await startProxyFor(postgres, options);
  return {
    ...proxy,
    stop: async () => {
      await proxy.stop();
      await postgres.stop();
    },
  };
}

export async function startProxyFor(
  postgres: TestPostgres,
  options: Partial<ListenerOptions> = {},
): Promise<SessionProxy> {
  const admin = await postgres.connect();
  await createCatalog(admin);
  await admin.end();
  const commits = new LocalCommits({ host: postgres.host, port: postgres.port }, 'postgres');
  const announced: AnnouncedDdl[] = [];
  const victims = new Map<number, ConflictVictim>();
  const events: SessionEvent[] = [];
  const clients = new Set<pg.Client>();
  const names = { current: NO_NAMES };
  const log = pino({ level: process.env['PGMM_TEST_LOG'] ?? 'silent' });
  const accessCheck = new HbaAccessCheck({
    connect: () =>
      ServerConnection.connect({
        host: postgres.socketDir,
        port: postgres.port,
        user: 'postgres',
        database: 'postgres',
        applicationName: 'doorkeeper',
      }),
    unlisted: 'refuse',
    log,
  });
  const listener = createListener({
    listen: { host: '127.0.0.1', port: 0 },
    server: { host: postgres.socketDir, port: postgres.port },
    databases: { find: (name) => Promise.resolve(name === 'postgres' ? name : undefined) },
    accessCheck,
    commits,
    ddl: {
      announce: (_gid, ordinal, ddl) => {
        announced.push(ddl);
        return { message: JSON.stringify({ ordinal, ...ddl }), token: 'token' };
      },
    },
    locks: { position: () => ZERO_LSN, carry: () => undefined },
    registry: { add: (pid, victim) => void victims.set(pid, victim), remove: (pid) => void victims.delete(pid) },
    safety: () => names.current,
    log,
    metrics: { count: (event) => void events.push(event), sessions: () => undefined },
    ...options,
  });
  const port = await listener.start();
  return {
    postgres,
    port,
    commits,
    listener,
    announced,
    victims,
    events,
    names,
    connect: async (config = {}) => {
      const client = new pg.Client({ host: '127.0.0.1', port, user: 'postgres', database: 'postgres', ...config });
      client.on('error', () => undefined);
      clients.add(client);
      await client.connect();
      return client;
    },
    stop: async () => {
      await Promise.all([...clients].map((client) => client.end().catch(() => undefined)));
      await listener.stop(1000);
      accessCheck.close();
      await commits.end();
    },
  };
}
