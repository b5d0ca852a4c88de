import type { ClaimHandle, ClaimNotice, TicketState } from '../../../src/ports/lease.ts';
import pino from 'pino';
import type { ReadWait } from '../../../src/ports/reads.ts';
import { formatLsn, logIndex, lsn } from '../../../src/runtime/ids.ts';
import type { Gid } from '../../../src/runtime/ids.ts';
import type { PgError } from '../../../src/runtime/errors.ts';
import type { RetrySlot } from '../../../src/commit/retry-queue.ts';
import { Authentication } from '../../../src/session/access/authentication.ts';
import { Engine } from '../../../src/session/engine.ts';
import type { EngineOptions } from '../../../src/session/engine.ts';
import type { SessionEvent } from '../../../src/session/context.ts';
import type { CommitOutcome } from '../../../src/ports/commits.ts';
import { Backend } from '../../../src/session/backend/backend.ts';
import { TableFilter } from '../../../src/sql/table-filter.ts';
import { Classifier } from '../../../src/sql/classifier.ts';
import type { SafetyNames } from '../../../src/sql/names.ts';
import { describe as lines } from '../../postgres/session/session-raw.ts';
import type { Received } from '../../postgres/session/session-raw.ts';
import { idleLease } from '../../support/idle-lease.ts';
import { FakeServer } from './fake-server.ts';
import type { TimeSlice } from '../../../src/session/time-slice.ts';

const NAMES: SafetyNames = { volatileNames: new Set(), taintedRelations: new Set() };

function messages(bytes: Buffer): Received[] {
  const all: Received[] = [];
  for (let at = 0; at < bytes.length;) {
    const end = at + 1 + bytes.readUInt32BE(at + 1);
    all.push({ type: String.fromCharCode(bytes[at]), body: bytes.subarray(at + 5, end) });
    at = end;
  }
  return all;
}

interface BenchOptions {
  readonly slice?: TimeSlice;
  readonly hasLease?: boolean;
  readonly followsLocks?: boolean;
  readonly cut?: (length: number) => number;
  readonly statementRetries?: number;
  readonly readmissionTimeout?: number;
  /** Whether the fake server completes the client's startup. */
  readonly greets?: boolean;
  readonly isRouted?: boolean;
}

/**
 * A session engine between a test client and the fake server. Every buffer is split at the offset that `cut` returns.
 */
export class Bench {
  readonly server = new FakeServer();
  readonly engine: Engine;
  readonly options: EngineOptions;
  readonly begun: string[] = [];
  readonly carried: string[] = [];
  readonly events: SessionEvent[] = [];
  /** The slot that the session gets when it enters the retry queue. */
  retrySlot: RetrySlot | undefined;
  readonly seniors: (Gid | undefined)[] = [];
  /** The state of a ticket that is requested or renewed now. */
  lease: TicketState = 'granted';
  readonly tickets: { state: TicketState; readonly calls: string[] }[] = [];
  /** The claims for scopes. They are granted at once if `lease` is `granted`. */
  readonly claims: { grant: () => void; isEnded: boolean }[] = [];
  /** The errors with which the engine has ended the session. */
  readonly terminations: PgError[] = [];
  wake: () => void = () => undefined;
  refusal: () => PgError | undefined = () => undefined;
  readWait: ReadWait = { result: 'ready', cancel: () => undefined };
  readRefusal: () => PgError | undefined = () => undefined;
  /** The bytes of the latest reply to the client. */
  lastReply: Buffer = Buffer.alloc(0);
  outcome: CommitOutcome = { type: 'committed', index: logIndex(1) };
  /** The outcomes of the next commits. When the list is empty, `outcome` applies. */
  readonly outcomes: CommitOutcome[] = [];
  /** A pending commit outcome, for tests that delay the decision. */
  later: Promise<CommitOutcome> | undefined;
  #client: Buffer = Buffer.alloc(0);
  readonly #cut: (length: number) => number;
  names = NAMES;
  /** The current WAL position. */
  position = 0x10;
  /** Whether the session's cancel requests are delayed until the test calls `cancelArrives`. */
  cancelsTakeTime = false;
  cancelArrives: () => void = () => undefined;
  /** Whether the session still needs another cancel request. */
  cancels: () => boolean = () => false;

  #openClaim(listener: (notice: ClaimNotice) => void): ClaimHandle {
    let request = 0;
    const claim = { grant: () => listener({ type: 'granted', request, isHeld: true }), isEnded: false };
    this.claims.push(claim);
    return {
      step: (step) => {
        if (step.type !== 'ask') return;
        request = step.request;
        if (this.lease === 'granted') claim.grant();
      },
      end: () => void (claim.isEnded = true),
    };
  }

  constructor({
    cut = (length) => length,
    statementRetries = 0,
    readmissionTimeout,
    slice,
    greets = true,
    isRouted = false,
    hasLease = false,
    followsLocks = false,
  }: BenchOptions = {}) {
    this.#cut = cut;
    let sequence = 0;
    this.options = {
      database: 'app',
      readOnly: false,
      isRouted,
      ...(slice && { slice }),
      authentication: new Authentication('nothing'),
      commits: {
        reads: {
          level: 'local',
          provenUntil: Infinity,
          hasCommitsInFlight: false,
          tablesInFlight: new TableFilter(),
          wait: () => this.readWait,
          token: () => 'test:1',
          parseToken: () => undefined,
        },
        refusal: () => this.refusal(),
        readRefusal: () => this.readRefusal(),
        defaultLevel: 'on',
        isFollower: false,
        lease: {
          ...idleLease(),
          isAvailable: hasLease,
          claims: { ...idleLease().claims, open: (_request, listener) => this.#openClaim(listener) },
          request: (_request, wake) => {
            this.wake = wake;
            const ticket = {
              state: this.lease,
              calls: [] as string[],
              renew: () => void (ticket.state = this.lease),
              hurry: () => void ticket.calls.push('hurry'),
              end: () => void ticket.calls.push('end'),
            };
            this.tickets.push(ticket);
            return ticket;
          },
        },
        reveal: () => undefined,
        withdraw: () => undefined,
        inDoubt: () => [],
        overview: () => ({}),
        outcome: () => Promise.resolve('committed'),
        enterRetryQueue: (_senior, wake) => {
          this.wake = wake;
          return this.retrySlot;
        },
        allocate: (_database, senior) => {
          this.seniors.push(senior);
          return `gid-${++sequence}` as Gid;
        },
        begin: ({ gid }) => {
          this.begun.push(gid);
          return {
            prepared: () => undefined,
            interrupt: () => undefined,
            lost: () => undefined,
            outcome: this.later ?? Promise.resolve(this.outcomes.shift() ?? this.outcome),
          };
        },
      },
      ddl: { announce: () => ({ message: 'm', token: 't' }) },
      locks: {
        position: () => lsn(BigInt(this.position)),
        carry: (gid, { from, onlyRows }) => this.carried.push(`${gid} ${formatLsn(from)}${onlyRows ? ' rows' : ''}`),
      },
      classifier: new Classifier(() => this.names, followsLocks),
      hooks: {
        log: pino({ level: 'silent' }),
        count: (event) => this.events.push(event),
        traffic: { fromClients: 0, fromServer: 0 },
      },
      backend: new Backend({
        destroy: () => undefined,
        cancelWhile: (_key, needed, done) => {
          this.cancels = needed;
          this.cancelArrives = () => {
            this.#feed(this.server.interrupt(), (part) => this.engine.fromServer(part));
            // The real code would repeat a cancel request that is still needed after a pause, but no time passes here.
            if (needed()) this.#exchange();
            else done();
          };
          if (!this.cancelsTakeTime) queueMicrotask(() => this.cancelArrives());
        },
      }),
      onKey: () => undefined,
      run: (step) => {
        step();
        this.#exchange();
      },
      onLost: (error) => this.terminations.push(error),
      retryBytes: 65536,
      statementRetries,
      readmissionTimeout,
    };
    this.engine = new Engine(this.options);
    if (greets) this.#feed(this.server.greet(), (part) => this.engine.fromServer(part));
    this.#exchange();
    this.#client = Buffer.alloc(0);
  }

  /** Cancels the server's current statement from outside the session. */
  interrupt(): void {
    this.#feed(this.server.interrupt(), (part) => this.engine.fromServer(part));
    this.#exchange();
  }

  /** Lets the server run the statement at which it is paused. */
  proceed(): void {
    this.#feed(this.server.proceed(), (part) => this.engine.fromServer(part));
    this.#exchange();
  }

  /** Sends bytes as the client, and returns a transcript of the reply. */
  async say(...parts: Buffer[]): Promise<string[]> {
    this.#feed(Buffer.concat(parts), (part) => {
      this.engine.fromClient(part);
      this.#exchange();
    });
    for (let i = 0; i < 25; i++) await Promise.resolve();
    this.#exchange();
    const answer = lines(messages(this.#client));
    this.lastReply = this.#client;
    this.#client = Buffer.alloc(0);
    return answer;
  }

  #exchange(): void {
    for (;;) {
      this.#client = Buffer.concat([this.#client, ...this.engine.toClient.take()]);
      const bytes = Buffer.concat(this.engine.toServer.take());
      if (bytes.length === 0) return;
      this.#feed(this.server.receive(bytes), (part) => this.engine.fromServer(part));
    }
  }

  #feed(bytes: Buffer, take: (part: Buffer) => void): void {
    const at = this.#cut(bytes.length);
    for (const part of [bytes.subarray(0, at), bytes.subarray(at)]) if (part.length > 0) take(part);
  }
}

/** Abbreviates the statements that the proxy adds to `probe` and `PREPARE`. */
export function shorten(executed: readonly string[]): string[] {
  const asks = /if_assigned|multimaster\.probe\(/;
  return executed.map((sql) => (asks.test(sql) ? 'probe' : sql.startsWith('PREPARE') ? 'PREPARE' : sql));
}
