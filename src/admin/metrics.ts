import { Counter, Gauge, Histogram, Registry } from 'prom-client';
import type { Impairment, Latencies } from '../cluster/core/health/report.ts';
import type { ComparisonStatus } from '../features/comparison/types.ts';
import type { HeadStartOutcome } from '../replication/core/received-offers.ts';
import { SEVERITIES, type Finding } from './diagnosis/finding.ts';
import { FollowerMetrics, type FollowerFigures } from './follower-metrics.ts';
import { registerTallies, Tally } from './tally.ts';
import { registerProcessMetrics } from './process-metrics.ts';
import type { Build } from '../cluster/build.ts';

/**
 * The timed phases of a commit.
 *
 * - `prepare` and `decode` run concurrently, starting when PREPARE TRANSACTION is sent.
 * - `vote` lasts until every member has prepared the transaction.
 * - `precommit` lasts until a majority has the decision.
 * - `commit` lasts until the client can be answered.
 * - `total` covers all of the above.
 * - `replay` is the time that this node takes to apply another node's transaction.
 */
export const PHASES = ['prepare', 'decode', 'vote', 'precommit', 'commit', 'total', 'replay'] as const;
export type Phase = (typeof PHASES)[number];

const HEAD_START_OUTCOMES: readonly HeadStartOutcome[] = ['used', 'withdrawn', 'yielded', 'failed'];

/** How a transaction can end. `read_only` means that it reached COMMIT without having written anything. */
const OUTCOMES = ['committed', 'aborted', 'unknown', 'read_only'] as const;
export type Outcome = (typeof OUTCOMES)[number];

/**
 * The kinds of conflict, named after the loser.
 *
 * - `client_aborted`: a client's open transaction.
 * - `prepared_aborted`: a prepared transaction of this node.
 * - `replay_refused`: another node's transaction, during its replay on this node.
 * - `replay_deadlock`: a replay that ran into a local deadlock, and is retried.
 * - `constraint`: a transaction that violated a unique or foreign key because of another node's transaction.
 */
export const CONFLICTS = [
  'client_aborted',
  'prepared_aborted',
  'replay_refused',
  'replay_deadlock',
  'constraint',
] as const;
export type Conflict = (typeof CONFLICTS)[number];

const LEASE_EVENTS = ['acquired', 'revoked', 'deadlock', 'missed'] as const;

export const DIRECTIONS = ['client_to_server', 'server_to_client', 'to_peer', 'from_peer'] as const;
const EXCLUSION_CAUSES = ['planned', 'stopped', 'silent', 'postgres', 'slow', 'link', 'vote', 'other'] as const;
export type Direction = (typeof DIRECTIONS)[number];

/** Histogram buckets from 0.1 ms to 10 s. A commit takes a few milliseconds if all nodes are on one machine. */
const LATENCY = [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10];
const FSYNC = [0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.5];

/**
 * The maximum number of distinct SQLSTATE labels; further codes are counted as `other`. The limit is needed because a
 * client can produce any SQLSTATE with RAISE.
 */
const MAX_SQLSTATES = 100;

const GROUP_SIZES = [1, 2, 4, 8, 16, 32, 64, 128];

type CounterChild = Counter.Internal;

type GaugeChild = Gauge.Internal<string>;

/** Cumulative counts since the proxy started. A caller computes rates from the difference between two readings. */
export interface Totals {
  readonly transactions: Readonly<Record<Outcome, number>>;
  readonly conflicts: Readonly<Record<Conflict, number>>;
  readonly phases: Readonly<Record<Phase, { readonly count: number; readonly seconds: number }>>;
}

/**
 * All metrics of the proxy. Their names are a stable interface. The fields refer to individual time series, so that
 * counting on the hot path is one addition, without a label lookup.
 */
export class Metrics {
  readonly registry = new Registry();

  /** The number of this node's transactions by outcome, including read-only ones, which need no coordination. */
  readonly transactions: Readonly<Record<Outcome, CounterChild>>;
  /** The seconds spent in each phase of a commit. */
  readonly phases: Readonly<Record<Phase, Tally>>;
  readonly conflicts: Readonly<Record<Conflict, CounterChild>>;
  readonly bytes: Readonly<Record<Direction, CounterChild>>;

  /** A callback that updates the gauges before each scrape. */
  refresh: (() => void) | undefined;
  /** The number of messages sent to peers, by type. The peer links maintain this map, and each scrape reads it. */
  peerMessages: ReadonlyMap<string, number> = new Map();
  readonly logIndex: Gauge;
  readonly logTerm: Gauge;
  /** 1 on the node that leads the decision log, else 0. */
  readonly logLeader: Gauge;
  readonly raftFsync: Histogram;
  readonly applyQueue: Gauge;
  readonly applyBusy: Gauge;
  readonly replayRows: Counter;
  readonly headStartRows: Counter;
  readonly headStarts: Readonly<Record<HeadStartOutcome, CounterChild>>;
  readonly groupSize: Histogram;
  readonly clients: Gauge;
  readonly workers: Gauge;
  readonly workersLost: Counter;
  readonly headerRefusals: Counter<'reason'>;
  readonly spoolMemory: Gauge;
  readonly spoolDisk: Gauge;
  readonly writable: Gauge;
  readonly inDoubt: Gauge;
  readonly inDoubtSeconds: Gauge;
  readonly retentionWal: Gauge;
  readonly archiveWaiting: Gauge;
  readonly bypassed: Counter<'database'>;
  readonly checksumFailures: Counter;
  readonly #differences: Gauge<'node' | 'database'>;
  readonly #compared: Gauge;
  readonly #findings: Gauge<'code' | 'severity'>;
  /** 1 while the referee can vote. The series exists only if a referee is configured. */
  readonly refereeUp: Gauge<'server'>;
  readonly refereeSeconds: Histogram;
  readonly waitingToRetry: Gauge;
  readonly leaseHeld: Gauge;
  readonly leaseWaiting: Gauge;
  readonly leaseWaits: Histogram;
  readonly leaseEvents: Readonly<Record<(typeof LEASE_EVENTS)[number], CounterChild>>;
  readonly sequenceTurns: Counter<'event'>;
  readonly unorderedSequences: Counter<'reason'>;
  readonly wideScopes: Counter<'scope' | 'reason' | 'shape'>;
  readonly recloneBytes: Gauge;
  readonly catchUpRemaining: Gauge;
  readonly catchUpSeconds: Gauge;

  readonly #counted: { transactions: Counter; conflicts: Counter };
  readonly #committedIndex: Gauge<'node'>;
  readonly #member: Gauge<'node'>;
  readonly #exclusions: Counter<'node' | 'cause'>;
  readonly #lag: Gauge<'node'>;
  readonly #lagBytes: Gauge<'node'>;
  readonly #followers: FollowerMetrics;
  readonly #latency: Gauge<'node' | 'resource'>;
  readonly #impaired: Gauge<'node' | 'resource'>;
  readonly #retainedWal: Gauge<'slot'>;
  readonly #aborts: Counter<'sqlstate'>;
  readonly #intercepted: Counter<'kind'>;
  readonly #eventLoopLag: Histogram;
  readonly #sqlstates = new Map<string, CounterChild>();
  readonly #kinds = new Map<string, CounterChild>();
  /**
   * The statement counts by kind that have yet to be added to the prom-client counter, which happens at each scrape.
   * Incrementing that counter for every statement would be slow, because it hashes its labels each time.
   */
  readonly #uncollected = new Map<string, number>();
  readonly #nodes = new Map<number, { committed: GaugeChild; lag: GaugeChild; lagBytes: GaugeChild }>();

  constructor(build?: Build) {
    registerProcessMetrics(this.registry, build);
    const registers = [this.registry];
    const counter = <Label extends string = never>(
      name: string,
      help: string,
      labelNames: Label[] = [],
    ): Counter<Label> => new Counter({ name: `pgmm_${name}`, help, labelNames, registers });
    const gauge = <Label extends string = never>(name: string, help: string, labelNames: Label[] = []): Gauge<Label> =>
      new Gauge({ name: `pgmm_${name}`, help, labelNames, registers });
    const histogram = (name: string, help: string, buckets: number[]): Histogram =>
      new Histogram({ name: `pgmm_${name}`, help, buckets, registers });

    const transactions = counter(
      'transactions_total',
      "Transactions of this node's clients: committed, aborted, unknown or read_only.",
      ['outcome'],
    );
    this.phases = children(PHASES, () => new Tally(LATENCY));
    const help = 'Time spent in each phase of a commit.';
    registerTallies(this.registry, { name: 'pgmm_phase_seconds', help, label: 'phase' }, this.phases);
    const conflicts = counter('conflicts_total', 'Conflicts between transactions of different nodes.', ['kind']);
    const bytes = counter('bytes_total', 'Bytes forwarded: client_to_server, server_to_client, to_peer or from_peer.', [
      'direction',
    ]);
    this.#counted = { transactions, conflicts };
    this.transactions = children(OUTCOMES, (outcome) => transactions.labels({ outcome }));
    this.conflicts = children(CONFLICTS, (kind) => conflicts.labels({ kind }));
    this.bytes = children(DIRECTIONS, (direction) => bytes.labels({ direction }));

    // Export each series as 0 from the start. Otherwise Prometheus' rate() would miss the first event.
    for (const fresh of [this.transactions, this.conflicts, this.bytes].flatMap((group) => Object.values(group)))
      fresh.inc(0);

    const peerMessages: Counter<'type'> = new Counter({
      name: 'pgmm_peer_messages_total',
      help: 'Messages sent to other nodes, by type.',
      labelNames: ['type'],
      registers,
      collect: () => {
        peerMessages.reset();
        for (const [type, count] of this.peerMessages) peerMessages.inc({ type }, count);
      },
    });
    this.logIndex = gauge('log_index', 'Index of the last entry of the decision log on this node.');
    this.logTerm = gauge('log_term', 'Term of the decision log.');
    this.logLeader = gauge('log_leader', '1 if this node leads the decision log.');
    this.raftFsync = histogram('raft_fsync_seconds', 'Time to make entries of the decision log durable.', FSYNC);
    this.applyQueue = gauge('apply_queue_length', 'Transactions of other nodes that wait for an apply session.');
    this.applyBusy = gauge('apply_sessions_busy', 'Apply sessions in use.');
    this.replayRows = counter('replay_rows_total', 'Row changes of other nodes applied here.');
    this.headStartRows = counter('head_start_rows_total', 'Row changes of other nodes applied here before COMMIT.');
    const headStarts = counter(
      'head_starts_total',
      'Replays begun before COMMIT: used, withdrawn, yielded or failed.',
      ['outcome'],
    );
    this.headStarts = children(HEAD_START_OUTCOMES, (outcome) => headStarts.labels({ outcome }));
    for (const fresh of Object.values(this.headStarts)) fresh.inc(0);
    this.groupSize = histogram(
      'group_transactions',
      'Transactions of this node committed by one log entry.',
      GROUP_SIZES,
    );
    this.clients = gauge('client_connections', 'Open client connections.');
    this.workers = gauge('workers', 'Worker processes that accept clients.');
    this.workersLost = counter('workers_lost_total', 'Worker processes that exited unexpectedly.');
    this.headerRefusals = counter(
      'proxy_protocol_refusals_total',
      'Connections refused because of their PROXY protocol header. See docs/how-to/client-access.md.',
      ['reason'],
    );
    this.spoolMemory = gauge('spool_memory_bytes', 'Decoded transactions held in memory.');
    this.spoolDisk = gauge('spool_disk_bytes', 'Decoded transactions held in files.');
    this.writable = gauge('writable', '1 if this node accepts writes.');
    this.inDoubt = gauge('in_doubt_transactions', 'Prepared transactions without a decision.');

    this.inDoubtSeconds = gauge('in_doubt_seconds', 'Age of the oldest transaction without a decision.');
    this.retentionWal = gauge('retention_wal_bytes', 'The value of retention.wal.');
    this.archiveWaiting = gauge('archive_waiting_files', 'Finished WAL files that are not archived yet.');
    this.refereeUp = gauge('referee_up', '1 if the referee can vote, as seen by this node.', ['server']);
    this.refereeSeconds = histogram('referee_seconds', 'Response time of the referee.', LATENCY);
    this.waitingToRetry = gauge('waiting_for_turn', 'Clients that lost a conflict and are waiting to retry.');
    this.leaseHeld = gauge('lease_held', '1 if this node holds the write lease.');
    this.leaseWaiting = gauge('lease_waiting', 'Transactions that are waiting for the write lease.');
    this.leaseWaits = histogram('lease_wait_seconds', 'Time that transactions waited for the write lease.', LATENCY);
    const leaseEvents = counter(
      'lease_events_total',
      'The lease came to this node (acquired); a transaction outlasted it (revoked), was ended by a deadlock between ' +
        'nodes (deadlock), or ran without it (missed).',
      ['event'],
    );
    this.leaseEvents = children(LEASE_EVENTS, (event) => leaseEvents.labels({ event }));
    for (const fresh of Object.values(this.leaseEvents)) fresh.inc(0);
    this.wideScopes = counter(
      'lease_wide_scopes_total',
      'Requests for a whole table or database. The log has the statement of each shape. See docs/how-to/tuning.md.',
      ['scope', 'reason', 'shape'],
    );
    this.sequenceTurns = counter(
      'sequence_turns_total',
      'Turns at sequences that this node has `received`, that it has given up beside a running statement (`parked`), ' +
        'and commits that have failed because another node may have taken their values (`lost`).',
      ['event'],
    );
    for (const event of ['received', 'parked', 'lost']) this.sequenceTurns.inc({ event }, 0);
    this.unorderedSequences = counter(
      'sequence_unordered_total',
      'Statements that may have taken sequence values out of order, while a node has release 0.10.',
      ['reason'],
    );
    for (const reason of ['rate', 'handover', 'unforeseen']) this.unorderedSequences.inc({ reason }, 0);
    this.recloneBytes = gauge('reclone_bytes', "Bytes received of a copy of another node's data.");
    this.catchUpRemaining = gauge('catch_up_entries', 'Entries of the log that a returning node has yet to commit.');
    this.catchUpSeconds = gauge(
      'catch_up_seconds',
      'Estimated time until a returning node has caught up; 0 if unknown.',
    );
    this.#differences = gauge('differences', 'Tables and other objects in which a node differs from this one.', [
      'node',
      'database',
    ]);
    this.#compared = gauge('compared_timestamp_seconds', 'When the last comparison of all data ended; 0 before that.');
    this.#findings = gauge('finding', '1 while the status has this finding. See docs/how-to/troubleshooting.md.', [
      'code',
      'severity',
    ]);
    this.setFindings([]);
    this.checksumFailures = counter(
      'checksum_failures_total',
      'Replays that this node refused because the changes did not match their checksum.',
    );
    this.bypassed = counter(
      'bypassing_transactions_total',
      'Transactions that wrote directly to PostgreSQL, bypassing the proxy.',
      ['database'],
    );

    this.#committedIndex = gauge('committed_index', 'Log index up to which a node has committed.', ['node']);
    this.#member = gauge('member', '1 if a node is a member of the cluster, as this node sees it.', ['node']);
    this.#exclusions = counter('exclusions_total', `Exclusions of a node, by cause: ${EXCLUSION_CAUSES.join(', ')}.`, [
      'node',
      'cause',
    ]);
    this.#latency = gauge('node_latency_seconds', "Duration of a trivial operation in a node's last checks.", [
      'node',
      'resource',
    ]);
    this.#impaired = gauge('node_impaired', '1 while a resource of a node is slow, or a link of it is down.', [
      'node',
      'resource',
    ]);
    this.#lag = gauge('lag_entries', 'Decided entries that a node has yet to commit.', ['node']);
    this.#lagBytes = gauge('lag_bytes', 'WAL written here since the last entry that a node committed; approximate.', [
      'node',
    ]);
    this.#followers = new FollowerMetrics(this.registry);
    this.#retainedWal = gauge('slot_retained_wal_bytes', 'WAL that PostgreSQL keeps for a replication slot.', ['slot']);
    this.#aborts = counter('aborts_total', 'Transactions that did not commit, by SQLSTATE.', ['sqlstate']);
    this.#intercepted = new Counter({
      name: 'pgmm_intercepted_statements_total',
      help: 'Statements and transactions, by how the proxy handled them.',
      labelNames: ['kind'],
      registers,
      collect: () => {
        for (const [kind, count] of this.#uncollected)
          child(this.#kinds, kind, (name) => this.#intercepted.labels({ kind: name })).inc(count);
        this.#uncollected.clear();
      },
    });
    this.#eventLoopLag = histogram('event_loop_lag_seconds', "Delay of timers in the proxy's event loop.", LATENCY);
  }

  /** Returns all metrics in Prometheus' text format. */
  render(): Promise<string> {
    this.refresh?.();
    return this.registry.metrics();
  }

  async totals(): Promise<Totals> {
    const [transactions, conflicts] = await Promise.all([
      this.#counted.transactions.get(),
      this.#counted.conflicts.get(),
    ]);
    return {
      transactions: children(OUTCOMES, (name) => valueOf(transactions.values, 'outcome', name)),
      conflicts: children(CONFLICTS, (name) => valueOf(conflicts.values, 'kind', name)),
      phases: children(PHASES, (name) => ({ count: this.phases[name].count, seconds: this.phases[name].sum })),
    };
  }

  countAbort(sqlstate: string): void {
    child(this.#sqlstates, sqlstate, (name) => this.#aborts.labels({ sqlstate: name })).inc();
  }

  /** Counts statements by how the proxy handled them. `kind` is, for example, `begin`, `commit`, `ddl` or `copy`. */
  countIntercepted(kind: string, count = 1): void {
    this.#uncollected.set(kind, (this.#uncollected.get(kind) ?? 0) + count);
  }

  /** Sets a node's progress gauges. `lag` is in log entries, and `lagBytes` in bytes of WAL. */
  setNode(node: number, committed: number, lag: number, lagBytes: number): void {
    let gauges = this.#nodes.get(node);
    if (gauges === undefined) {
      gauges = {
        committed: this.#committedIndex.labels({ node }),
        lag: this.#lag.labels({ node }),
        lagBytes: this.#lagBytes.labels({ node }),
      };
      this.#nodes.set(node, gauges);
    }
    gauges.committed.set(committed);
    gauges.lag.set(lag);
    gauges.lagBytes.set(lagBytes);
  }

  setMember(node: number, isMember: boolean): void {
    this.#member.set({ node }, isMember ? 1 : 0);
    // Prometheus' increase() would miss the first exclusion of a series that began with 1.
    for (const cause of EXCLUSION_CAUSES) this.#exclusions.inc({ node, cause }, 0);
  }

  countExclusion(node: number, cause: (typeof EXCLUSION_CAUSES)[number]): void {
    this.#exclusions.inc({ node, cause });
  }

  /** Removes the time series of a node that has left the cluster. */
  forgetNode(node: number): void {
    this.#nodes.delete(node);
    this.#committedIndex.remove({ node });
    this.#lag.remove({ node });
    this.#lagBytes.remove({ node });
    this.#forgetMember(node);
  }

  #forgetMember(node: number): void {
    this.#member.remove({ node });
    for (const cause of EXCLUSION_CAUSES) this.#exclusions.remove({ node, cause });
  }

  setFollowers(followers: readonly FollowerFigures[]): void {
    this.#followers.set(followers);
    // A former member would otherwise be reported as excluded for ever.
    for (const { id } of followers) this.#forgetMember(id);
  }

  setHealth(nodes: readonly { id: number; latencies?: Latencies }[], impairments: readonly Impairment[]): void {
    this.#latency.reset();
    this.#impaired.reset();
    for (const { id: node, latencies = {} } of nodes) {
      this.#impaired.set({ node, resource: 'link' }, 0);
      for (const [resource, latency] of Object.entries<number | undefined>(latencies)) {
        this.#impaired.set({ node, resource }, 0);
        if (latency !== undefined) this.#latency.set({ node, resource }, latency / 1000);
      }
    }
    for (const { node, slowness } of impairments)
      this.#impaired.set({ node, resource: slowness?.resource ?? 'link' }, 1);
  }

  setFindings(findings: readonly Finding[]): void {
    for (const [code, severity] of Object.entries(SEVERITIES))
      this.#findings.set({ code, severity }, Number(findings.some((one) => one.code === code)));
  }

  setComparison({ differences, completedAt }: ComparisonStatus): void {
    this.#differences.reset();
    for (const { node, database } of differences) this.#differences.inc({ node, database });
    this.#compared.set(completedAt === null ? 0 : Date.parse(completedAt) / 1000);
  }

  /** Sets the retained WAL of each replication slot, and removes the series of slots that are not in the map. */
  setRetainedWal(bytesBySlot: ReadonlyMap<string, number>): void {
    this.#retainedWal.reset();
    for (const [slot, bytes] of bytesBySlot) this.#retainedWal.set({ slot }, bytes);
  }

  /** Records event-loop lag: the number of milliseconds by which a timer fired late. */
  observeEventLoopLag(late: number): void {
    this.#eventLoopLag.observe(late / 1000);
  }
}

function valueOf<Label extends string>(
  values: readonly { readonly value: number; readonly labels: Partial<Record<Label, string | number>> }[],
  label: Label,
  name: string,
): number {
  return values.find(({ labels }) => labels[label] === name)?.value ?? 0;
}

function children<Name extends string, Child>(
  names: readonly Name[],
  make: (name: Name) => Child,
): Record<Name, Child> {
  return Object.fromEntries(names.map((name) => [name, make(name)])) as Record<Name, Child>;
}

function child(known: Map<string, CounterChild>, name: string, make: (name: string) => CounterChild): CounterChild {
  const found = known.get(name);
  if (found !== undefined) return found;
  if (known.size >= MAX_SQLSTATES && name !== 'other') return child(known, 'other', make);
  const created = make(name);
  known.set(name, created);
  return created;
}
