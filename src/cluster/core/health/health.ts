import type { ErrorReport } from '../../../commit/core/types.ts';
import { assert } from '../../../runtime/assert.ts';
import type { Epoch, NodeId } from '../../../runtime/ids.ts';
import type { Heartbeat } from '../../messages.ts';
import { itsServer } from '../exclusion-causes.ts';
import type { Exclusions } from '../exclusions.ts';
import type { NodeContext } from '../node-context.ts';
import type { Proposals } from '../proposals.ts';
import { Assessment, type NodeFacts } from './assessment.ts';
import { Checks, type CheckedEvent } from './checks.ts';
import { LinkStates } from './link-states.ts';
import type { HealthReport, HealthSettings, Impairment, Latencies } from './report.ts';
import { lowerMedian } from './samples.ts';
import { describeLack, Shortages, type Need, type NeedsReport, type Shortage, type TestedEvent } from './shortages.ts';
import { SLOW_RATIO, SpeedRecord } from './speed-record.ts';

interface Parts {
  readonly proposals: Pick<Proposals, 'leader' | 'duties'>;
  readonly exclusions: Pick<Exclusions, 'attempt'>;
  readonly membership: { readonly activeEpoch: Epoch; readonly isAvailable: boolean; readonly isKeptOut: boolean };
  /** The time at which this node's oldest commit in progress began. */
  readonly oldestCommit: () => number | undefined;
}

// These times are fractions of `heartbeat.timeout`.
/** Ticks are at most this far apart, so any longer interval is a stall. */
const LONGEST_TICK = 1 / 3;
/** A commit's start is known only to the tick, so a quick commit can appear to be this old. */
const COMMIT_AGE_ERROR = 1 / 8;
/** How long a leader may lack the links to a majority before it hands the leadership over. */
const UNFIT_AFTER = 1 / 4;
/** The most that the jitter of the other nodes adds to `member.slow_threshold`. */
const MAX_JITTER_MARGIN = 1 / 2;

type Measurements = Pick<HealthReport, 'latencies' | 'allowance'>;

/**
 * Keeps slow and half-connected nodes out of the membership (docs/internals/health.md). Every node measures itself and
 * assesses all nodes, so that a new leader can act at once. Only the leader acts.
 */
export class Health {
  readonly #node: NodeContext;
  readonly #parts: Parts;
  #timeout: number;
  #isEarly: boolean | undefined;
  readonly #checks: Checks;
  readonly #links: LinkStates;
  readonly #shortages: Shortages;
  readonly #speeds = new Map<NodeId, SpeedRecord>();
  /** A clock that leaves out the stalls of this process, in which it could receive neither heartbeats nor results. */
  #now = 0;
  #lastInstant: number | undefined;
  #tickedAt = 0;
  #wantsChecksUntil = 0;
  #isChecking = false;
  #couldLeadAt = 0;
  #handovers = { count: 0, at: -Infinity };
  /** The conclusions of the last tick, if this node was the leader. */
  #impairments: readonly Impairment[] = [];

  constructor(node: NodeContext, parts: Parts) {
    this.#node = node;
    this.#parts = parts;
    this.#timeout = node.settings.heartbeatTimeout;
    this.#checks = new Checks(this.#timeout, (effect) => node.emit(effect));
    this.#links = new LinkStates(node.settings.self, this.#timeout, () => this.#now);
    this.#shortages = new Shortages(
      () => this.#timeout,
      (effect) => node.emit(effect),
    );
  }

  get shortages(): readonly Shortage[] {
    return this.#shortages.list(this.#now);
  }

  /**
   * The reason for this node to stay out, if its server lacks a need that enough other members have. A shortage that
   * they share, or without which too few members would remain, is only reported.
   */
  get shortageReason(): string | undefined {
    const lacked = this.#shortages.decisive;
    return lacked && itsServer(describeLack(lacked));
  }

  /** Whether some node wants checks. Every tick must then send a heartbeat. */
  get isChecking(): boolean {
    return this.#isChecking;
  }

  /** The impaired nodes according to the leader. */
  get impairments(): readonly Impairment[] {
    const leader = this.#parts.proposals.leader?.node;
    if (leader === undefined) return [];
    if (leader === this.#node.settings.self) return this.#impairments;
    return this.#links.beatOf(leader)?.health?.impairments ?? [];
  }

  /** Whether this node has read the log as far as the leader had at its last heartbeat. */
  get hasCurrentLog(): boolean {
    const { self, health } = this.#node.settings;
    const leader = this.#parts.proposals.leader?.node;
    if (health === undefined || leader === self) return true;
    const beat = leader === undefined ? undefined : this.#links.beatOf(leader);
    return beat !== undefined && this.#node.log.state.index >= beat.decided;
  }

  /** Whether a request to the peer is likely to get a prompt answer. */
  isResponsive(peer: NodeId): boolean {
    return this.#links.isUp(this.#node.settings.self, peer) && this.#speeds.get(peer)?.slowness === undefined;
  }

  latenciesOf(node: NodeId): Latencies {
    return this.#measurementsOf(node)?.latencies ?? {};
  }

  /** Returns the report for a heartbeat that is sent at the monotonic time `instant`. */
  report(instant: number): HealthReport | undefined {
    const { self, voters, health } = this.#node.settings;
    if (health === undefined) return undefined;
    this.#advance(instant);
    return {
      sentAt: this.#now,
      links: voters.filter((peer) => peer !== self).map((peer) => this.#links.reportOn(peer)),
      ...this.#ownMeasurements,
      wantsChecks: this.#now < this.#wantsChecksUntil,
      isAvailable: this.#parts.membership.isAvailable,
      canLead: this.#couldLeadAt === this.#tickedAt,
      needs: this.#shortages.report(this.#now),
      impairments: this.#impairments,
    };
  }

  /** Whether a peer is a healthy member that could lead without cutting another node off from the log. */
  isSuccessor(node: NodeId): boolean {
    const { self, nodes } = this.#node.settings;
    if (nodes.some((other) => this.#links.isUp(self, other) && !this.#links.isUp(node, other))) return false;
    return this.#assess().successors.includes(node);
  }

  mayAdmit(node: NodeId): boolean {
    return this.#node.settings.health?.excludeImpaired !== true || !this.#assess().bars(node);
  }

  onBeat(from: NodeId, beat: Heartbeat): void {
    this.#advance(this.#node.instant);
    this.#links.onBeat(from, beat);
  }

  onChecked(event: CheckedEvent): void {
    this.#advance(this.#node.instant);
    this.#checks.onChecked(event, this.#now);
  }

  /** Called with the error of each replay or PREPARE that fails on this node. */
  onError(error: ErrorReport | undefined): void {
    if (error !== undefined) this.#shortages.onError(error);
  }

  onTested(event: TestedEvent): void {
    this.#advance(this.#node.instant);
    this.#shortages.onTested(event, this.#now);
  }

  tick(): void {
    const { self, health } = this.#node.settings;
    if (health === undefined) return;
    this.#retime(health);
    this.#advance(this.#node.instant);
    this.#compareSpeeds(health, this.#now - this.#tickedAt);
    this.#tickedAt = this.#now;
    this.#scheduleChecks(health);
    this.#scheduleTests();
    const assessment = this.#assess();
    if (assessment.canLead) this.#couldLeadAt = this.#now;
    this.#impairments = [];
    if (this.#parts.proposals.leader?.node === self) this.#lead(assessment, health);
  }

  /** Follows a change of the cluster's settings. */
  #retime({ excludeEarly }: HealthSettings): void {
    const { heartbeatTimeout } = this.#node.settings;
    if (heartbeatTimeout === this.#timeout && excludeEarly === this.#isEarly) return;
    this.#timeout = heartbeatTimeout;
    this.#isEarly = excludeEarly;
    this.#checks.retime(heartbeatTimeout);
    this.#links.retime(heartbeatTimeout);
    this.#speeds.clear();
  }

  #advance(instant: number): void {
    this.#now += Math.min(Math.max(0, instant - (this.#lastInstant ?? instant)), LONGEST_TICK * this.#timeout);
    this.#lastInstant = instant;
  }

  // ---- measurements

  get #ownMeasurements(): Measurements {
    const latencies = { ...this.#checks.latencies(this.#now), network: this.#links.roundTrip };
    return { latencies, allowance: this.#checks.allowance };
  }

  #measurementsOf(node: NodeId): Measurements | undefined {
    return node === this.#node.settings.self ? this.#ownMeasurements : this.#links.beatOf(node)?.health;
  }

  #compareSpeeds({ slowThreshold, excludeEarly }: HealthSettings, elapsed: number): void {
    const { nodes } = this.#node.settings;
    for (const node of this.#speeds.keys()) if (!nodes.includes(node)) this.#speeds.delete(node);
    const all = nodes.map((node) => ({ node, measured: this.#measurementsOf(node) }));
    for (const { node, measured } of all) {
      // A peer that was downgraded reports nothing, and could never end its probation.
      if (measured === undefined && this.#links.beatOf(node) !== undefined) this.#speeds.delete(node);
      if (measured === undefined) continue;
      const record = this.#speeds.get(node) ?? new SpeedRecord(this.#timeout, excludeEarly);
      this.#speeds.set(node, record);
      const peers = all.filter((other) => other.node !== node && other.measured !== undefined);
      const others = peers.flatMap((other) => other.measured?.latencies ?? []);
      // If all machines are overloaded, each is the slowest at times. One slow peer must not raise the threshold.
      const jitter = lowerMedian(peers.map((other) => this.#speeds.get(other.node)?.jitter ?? 0)) ?? 0;
      const threshold = slowThreshold + Math.min(SLOW_RATIO * jitter, MAX_JITTER_MARGIN * this.#timeout);
      const isAwaited = this.#factsOf(node).isActive || this.#parts.proposals.leader?.node === node;
      record.update({ ...measured, others, threshold, isAwaited }, elapsed);
      if (record.needsChecks) this.#wantsChecksUntil = this.#now + this.#timeout;
    }
  }

  #scheduleChecks({ slowThreshold }: HealthSettings): void {
    const { self, nodes } = this.#node.settings;
    const age = this.#node.now - (this.#parts.oldestCommit() ?? Infinity);
    if (age > slowThreshold + COMMIT_AGE_ERROR * this.#timeout && nodes.length > 1)
      this.#wantsChecksUntil = this.#now + this.#timeout;
    this.#isChecking =
      this.#now < this.#wantsChecksUntil ||
      nodes.some((node) => this.#links.beatOf(node)?.health?.wantsChecks === true);
    if (nodes.length > 1 && nodes.includes(self)) this.#checks.tick(this.#now, this.#isChecking);
  }

  #scheduleTests(): void {
    const { self, nodes, minimumMembers } = this.#node.settings;
    if (!nodes.includes(self)) return;
    const reporting = (list: keyof NeedsReport, need: Need): NodeId[] =>
      nodes.filter((node) => this.#links.beatOf(node)?.health?.needs?.[list].includes(need) === true);
    this.#shortages.tick(this.#now, {
      lack: (need) => reporting('lacks', need).length > 0,
      suffice: (need) => {
        const able = reporting('has', need).filter((node) => this.#factsOf(node).isActive);
        return able.length >= minimumMembers;
      },
    });
  }

  // ---- decisions

  #epochOf(node: NodeId): Epoch | undefined {
    const { duties } = this.#parts.proposals;
    return duties === undefined ? this.#node.log.state.members.get(node) : duties.epochOf(node);
  }

  #assess(): Assessment {
    const { self, nodes, minimumMembers } = this.#node.settings;
    return new Assessment(self, this.#links, new Map(nodes.map((node) => [node, this.#factsOf(node)])), minimumMembers);
  }

  #factsOf(node: NodeId): NodeFacts {
    const { membership } = this.#parts;
    const isSelf = node === this.#node.settings.self;
    const [beat, epoch, speed] = [this.#links.beatOf(node), this.#epochOf(node), this.#speeds.get(node)];
    return {
      isMember: epoch !== undefined,
      isActive: epoch !== undefined && epoch === (isSelf ? membership.activeEpoch : beat?.epoch),
      isAvailable: isSelf ? membership.isAvailable : (beat?.health?.isAvailable ?? beat?.postgres ?? false),
      canLead: beat?.health?.canLead === true && beat.votes,
      latencies: this.latenciesOf(node),
      slowness: speed?.slowness,
      probation: speed?.probation,
    };
  }

  #lead(assessment: Assessment, { excludeImpaired, excludeEarly }: HealthSettings): void {
    const { self, nodes } = this.#node.settings;
    const { exclusions, membership } = this.#parts;
    const impairments = nodes.flatMap((node) => assessment.impairmentOf(node) ?? []);
    this.#impairments = excludeImpaired ? impairments : impairments.map((one) => ({ ...one, isBarred: false }));
    const isUnfit =
      this.#speeds.get(self)?.slowness !== undefined || this.#now - this.#couldLeadAt > UNFIT_AFTER * this.#timeout;
    if (membership.isKeptOut || (excludeImpaired && isUnfit)) this.#handOver(assessment.successors);
    if (!excludeImpaired) return;
    // The successor excludes a slow leader, whose own entries would be slow.
    for (const node of nodes.filter((one) => one !== self)) {
      // Nodes ask for checks when their commits are waiting.
      const isEarly = excludeEarly && this.#isChecking;
      const reason = assessment.exclusionOf(node) ?? (isEarly ? assessment.earlyExclusionOf(node) : undefined);
      const epoch = this.#epochOf(node);
      if (reason !== undefined && epoch !== undefined) exclusions.attempt({ node, epoch, reason });
    }
  }

  /** Raft appends nothing during a transfer, so a failed one is repeated only after a pause, with the next node. */
  #handOver(successors: readonly NodeId[]): void {
    const elapsed = this.#now - this.#handovers.at;
    if (successors.length === 0 || elapsed < this.#timeout) return;
    const count = elapsed < 2 * this.#timeout ? this.#handovers.count + 1 : 0;
    assert(!successors.includes(this.#node.settings.self), 'the leader is its own successor');
    this.#handovers = { count, at: this.#now };
    this.#node.emit({ type: 'hand-over', to: successors[count % successors.length] });
  }
}
