import { FOLLOWER_MUTATIONS } from './follower-mutations.ts';
import { HEALTH_MUTATIONS } from './health-mutations.ts';
import { SETTINGS_MUTATIONS } from './settings-mutations.ts';
import { OVERLAP_MUTATIONS } from './overlap-mutations.ts';
import { LEASE_MUTATIONS } from './lease-mutations.ts';
import { CLIENT_PREPARED_MUTATIONS } from './client-prepared-mutations.ts';
import { PROOF_MUTATIONS } from './proof-mutations.ts';
import { VOTER_MUTATIONS } from './voter-mutations.ts';

/** A deliberate fault, given as replacements in the source text. */
export interface Mutation {
  readonly name: string;
  readonly edits: readonly (readonly [file: string, from: string, to: string])[];
  /** The reason why the simulator rarely or never detects the fault, if that is the case. */
  readonly because?: string;
  /** The tests that detect the fault instead. A fault that has only `because` must have no visible effect. */
  readonly noticedBy?: string;
}

const COORDINATOR = 'src/commit/core/coordinator.ts';
const SCHEMA_ORDER = 'src/commit/core/schema-order.ts';
const OWN = 'src/commit/core/own-transaction.ts';
const ANNOUNCEMENTS = 'src/cluster/core/announcements.ts';
const RETURNING = 'src/cluster/core/returning-clients.ts';
const PARTICIPANT = 'src/commit/core/participant.ts';
const QUEUE = 'src/commit/core/commit-queue.ts';
const LANES = 'src/commit/core/commit-lanes.ts';
const PROGRESS = 'src/commit/core/commit-progress.ts';
const LOG_STATE = 'src/commit/core/log-state.ts';
const NODE = 'src/cluster/core/node-core.ts';
const MEMBERSHIP = 'src/cluster/core/membership.ts';
const RECOVERY = 'src/cluster/core/recovery.ts';
const LOG_READER = 'src/cluster/core/log-reader.ts';
const ORIGIN = 'src/cluster/core/origin.ts';
const DECISIONS = 'src/cluster/core/decisions.ts';
const INQUIRIES = 'src/cluster/core/inquiries.ts';
const DUTIES = 'src/cluster/core/leader-duties.ts';
const PROPOSALS = 'src/cluster/core/proposals.ts';
const LOCKS = 'src/commit/core/advisory-locks.ts';
const AGENT = 'src/cluster/core/lock-agent.ts';
const RAFT = 'src/consensus/core/raft-core.ts';
const LEADER = 'src/consensus/core/leader.ts';
const FOLLOWER = 'src/consensus/core/follower.ts';
const SALVAGE = 'src/commit/core/salvage.ts';
const GID = 'src/commit/gid.ts';
const CHECKSUM = 'src/commit/checksum.ts';
const TENURE = 'src/cluster/core/lease/tenure.ts';

/** Each mutation must be detected by some seed, or be explained. An undetected fault shows a gap in the checks. */
export const MUTATIONS: readonly Mutation[] = [
  ...CLIENT_PREPARED_MUTATIONS,
  ...LEASE_MUTATIONS,
  ...HEALTH_MUTATIONS,
  ...SETTINGS_MUTATIONS,
  ...PROOF_MUTATIONS,
  ...VOTER_MUTATIONS,
  ...OVERLAP_MUTATIONS,
  ...FOLLOWER_MUTATIONS,
  { name: 'replays changes whose CRC differs', edits: [[CHECKSUM, 'found.crc !== decoded.crc', 'false']] },
  { name: 'replays changes that have lost their checksum', edits: [[CHECKSUM, '!this.#expected.isRequired && ', '']] },
  {
    name: 'salvages without naming what is in doubt',
    edits: [[SALVAGE, "action: 'roll back', isInDoubt: true, name", "action: 'roll back', isInDoubt: false, name"]],
  },
  {
    name: 'excludes every member when one has stopped',
    edits: [
      [
        NODE,
        'return this.#parts.exclusions.onStopped(event.peer);',
        'return this.#node.settings.nodes.forEach((node) => this.#parts.exclusions.onStopped(node));',
      ],
    ],
  },
  {
    name: 'proposes what may have taken the rows of a session that is gone',
    edits: [
      [COORDINATOR, 'return [...this.#unprepared].some((held) => held !== t && held.order < order);', 'return false;'],
    ],
  },
  {
    name: 'counts votes for what a session may have lost before',
    edits: [
      [COORDINATOR, 'if (!t.isUnprepared || event.error !== undefined) return', 'if (event.gid === t.gid) return'],
    ],
  },
  {
    name: 'commits what only a session holds',
    edits: [
      [
        COORDINATOR,
        'if (!repeated && t.isUnprepared && t.votes.size === 0)',
        'if (!repeated && t.isUnprepared && false)',
      ],
    ],
  },
  {
    name: 'writes on without what a lost session had',
    edits: [
      [
        COORDINATOR,
        'if (isUndecided && orderOf(one) > t.order) this.#abortAll(one, reports.epochEnded);',
        'if (isUndecided && orderOf(one) < 0) this.#abortAll(one, reports.epochEnded);',
      ],
    ],
  },
  {
    name: 'waits for the COMMIT of a session that is gone',
    edits: [
      [DECISIONS, "if (origin.coordinator.isLost(gid)) origin.step({ type: 'decided', gid, index });", ''],
      [COORDINATOR, 'if (t.lost) {', 'if (t.lost && t.index === 0) {'],
    ],
  },
  {
    name: 'commits SERIALIZABLE transactions of a node that no longer accepts them',
    edits: [[LOG_STATE, 'return this.#leaseHolder?.node === node && this.#leaseHolder.term === term;', 'return true;']],
  },
  {
    name: 'commits SERIALIZABLE transactions from before its node lost them and got them back',
    edits: [
      [
        LOG_STATE,
        'return this.#leaseHolder?.node === node && this.#leaseHolder.term === term;',
        'return this.#leaseHolder?.node === node;',
      ],
    ],
  },
  {
    name: 'takes SERIALIZABLE transactions before it has committed those of others',
    edits: [[TENURE, ' && committed >= this.#state.upTo', '']],
  },
  {
    name: 'commits overlapping schema changes while a node is absent',
    edits: [[SCHEMA_ORDER, 'this.#hasChange(t, t.dependsOn, -Infinity)', 'false']],
  },
  {
    name: 'the only member commits a schema change that began before another',
    edits: [[SCHEMA_ORDER, 'last.at > since', 'since === -Infinity']],
  },
  {
    name: 'leaves without a word',
    edits: [
      [
        MEMBERSHIP,
        'const epoch = this.#isLeaving ? this.#node.log.state.members.get(self) : this.#epoch;',
        'const epoch = this.#isLeaving ? undefined : this.#epoch;',
      ],
    ],
  },
  {
    name: 'asks to be let in again while it leaves',
    edits: [
      [
        RECOVERY,
        "if (!membership.isLeaving) this.#node.emit({ type: 'recover' });",
        "this.#node.emit({ type: 'recover' });",
      ],
      [MEMBERSHIP, ' || this.#isHistoryLost || this.#isLeaving) return;', ' || this.#isHistoryLost) return;'],
    ],
  },
  {
    name: 'votes before PREPARE is durable',
    edits: [
      [
        PARTICIPANT,
        "    t.state = 'applying';\n",
        "    t.state = 'applying';\n    this.#emit({ type: 'vote', to: t.gidParts.node, gid: t.gid });\n",
      ],
    ],
  },
  {
    name: 'replays without waiting for depends_on',
    edits: [[PARTICIPANT, 'if (dependsOn <= this.#committed) this.#apply(t);', 'this.#apply(t);']],
  },
  {
    name: 'catches up without waiting for depends_on',
    edits: [[PARTICIPANT, 'if (t.dependsOn > this.#committed) return this.#dependent.push(t.dependsOn, t);', '']],
  },
  {
    name: 'aborts a transaction with table locks like any other',
    edits: [
      [
        PARTICIPANT,
        'if (t.index === 0 && precedence !== undefined && comparePriority(precedence, t.gidParts) < 0) {',
        'if (t.index !== 0 && precedence !== undefined && comparePriority(precedence, t.gidParts) < 0) {',
      ],
    ],
  },
  {
    name: 'takes its own stall for the silence of the members',
    because: 'a needless exclusion breaks no rule',
    noticedBy: 'test/unit/cluster-core/leader-duties.test.ts',
    edits: [[DUTIES, 'if (stall <= 0) return;', 'return;']],
  },
  {
    name: 'counts a vote whatever its epoch',
    because: 'only a clone takes away what was voted for, seldom while it is undecided',
    noticedBy: 'test/unit/commit',
    edits: [
      [LOG_STATE, 'votes.get(node) !== epoch', '!votes.has(node)'],
      [COORDINATOR, 'if (vote !== epoch) missing.push(node);', 'if (vote === undefined) missing.push(node);'],
    ],
  },
  {
    name: 'the leader does not check votes',
    edits: [
      [
        LOG_STATE,
        "return missing.length > 0 ? { type: 'votes-missing', nodes: missing } : undefined;",
        'return undefined;',
      ],
    ],
  },
  {
    name: 'the leader does not check the epoch of a COMMIT',
    edits: [
      [
        LOG_STATE,
        "if (parts === undefined || this.#members.get(parts.node) !== parts.epoch) return { type: 'epoch-ended' };",
        '',
      ],
    ],
  },
  {
    name: 'the only member proposes what is not decoded',
    edits: [[COORDINATOR, 'if (t.votes.size === 0 && !t.announced) return;', '']],
  },
  {
    name: 'waits for votes on what is only partly decoded',
    edits: [
      [ORIGIN, 'this.#node.instant)) this.#announceToMembers(gid);', 'this.#node.instant)) this.#announceToAll(gid);'],
    ],
  },
  {
    name: 'blames members for what they have not heard of',
    edits: [
      [COORDINATOR, "if (t.phase === 'collecting' && t.announced && waited", "if (t.phase === 'collecting' && waited"],
    ],
  },
  {
    name: 'aborts while proposing',
    edits: [[COORDINATOR, "if ((t.group ?? t).phase === 'proposing') return;", '']],
  },
  {
    name: 'takes any refusal for final',
    because: 'two copies must meet two views of the members, and the client a timeout',
    noticedBy: 'test/unit/commit',
    edits: [
      [COORDINATOR, ' || attempt !== t.attempt', ''],
      [DUTIES, 'if (origin === undefined) return false;', 'return false;'],
    ],
  },
  {
    name: 'takes "behind" for final',
    edits: [
      [
        COORDINATOR,
        "      case 'already-committed':\n      case 'behind':\n        return;",
        "      case 'already-committed':\n        return;\n      case 'behind':\n        phases.withdrawProposal(t);\n        return this.#abort(t, reports.epochEnded(t.gid));\n      case 'no-change':\n        return;",
      ],
    ],
  },
  {
    name: 'proposes nothing twice',
    edits: [[COORDINATOR, "const repeated = again && t.phase === 'proposing';", 'const repeated = false;']],
  },
  {
    name: 'does not repeat a proposal that lacks a new vote',
    edits: [
      [
        COORDINATOR,
        "if (!repeated && (t.phase !== 'collecting' || this.#missingVoters(t).length > 0 || this.#isBehindUnprepared(t)))",
        "if ((!repeated && t.phase !== 'collecting') || this.#missingVoters(t).length > 0 || this.#isBehindUnprepared(t))",
      ],
    ],
  },
  {
    name: 'commits what is prepared, in any order',
    edits: [[QUEUE, 'if (!isPrepared(entry)) return undefined;', 'if (!isPrepared(entry)) continue;']],
  },
  {
    name: 'hands out nothing again after a crash',
    edits: [[QUEUE, '    this.done(committed);\n    this.#dispatched = committed;', '    this.done(committed);']],
  },
  {
    name: 'commits once more what was committed out of order',
    edits: [[QUEUE, 'entries.filter(({ index }) => !this.#found.has(index))', '[...entries]']],
  },
  {
    name: 'repeats an out-of-order commit when the log delivers its entry',
    edits: [[QUEUE, 'if (this.#found.has(entry.index)) return false;', '']],
  },
  {
    name: 'reports a commit before its predecessors',
    edits: [
      [
        LANES,
        'const reported = this.#inProgress.splice(0, count);',
        'this.#inProgress.splice(0, count);\n    const reported = [index];',
      ],
    ],
  },
  {
    name: 'takes the furthest lane for all of them',
    edits: [[PROGRESS, 'return Math.min(...positions.map(next)) - 1;', 'return Math.max(...positions.map(next)) - 1;']],
  },
  {
    name: 'depends on less than what it can have seen out of order',
    edits: [[QUEUE, 'return Math.max(this.#dispatched, this.#found.highest) as LogIndex;', 'return this.#dispatched;']],
    because: 'what it overtook is handed out before the node is a member again, and locks hold up who depends on it',
    noticedBy: 'test/unit/commit/commit-queue.test.ts',
  },
  { name: 'claims what a snapshot hides', edits: [[QUEUE, 'return this.#committed >= this.#gapEnd;', 'return true;']] },
  {
    name: 'notifies no coordinator of a decision while PostgreSQL is down',
    edits: [
      [DECISIONS, 'if (!membership.isRecovering || origin.coordinator.has(gid))', 'if (!membership.isRecovering)'],
    ],
  },
  {
    name: 'drops what the log has committed',
    edits: [[PARTICIPANT, 'if (this.#view.isCommitted(t.gid)) return;', '']],
  },
  {
    name: 'rolls back on not-active without reading the log up to there',
    edits: [
      [
        PARTICIPANT,
        'if (event.asOf <= this.#logApplied) return this.#drop(t);',
        'if (event.asOf >= 0) return this.#drop(t);',
      ],
    ],
  },
  {
    name: 'who waits for a commit is not woken by it',
    edits: [[PARTICIPANT, 'else this.#dependent.push(dependsOn, t);', '']],
  },
  {
    name: 'answers for a transaction in progress',
    edits: [[INQUIRIES, 'else if (!coordinator.has(gid)) send', 'else send']],
  },
  {
    name: 'never asks about what stays undecided',
    edits: [[INQUIRIES, 'if (old.length > 0 && node', 'if (old.length > 1000 && node']],
  },
  {
    name: 'keeps what an ended epoch left',
    edits: [[LOG_READER, "peers.step({ type: 'epoch-ended', node, epoch: ended });", '']],
  },
  {
    name: 'keeps own transactions when the epoch ends',
    edits: [[COORDINATOR, 'members.get(this.#settings.self) !== t.parts.epoch) {', 'members.size > 1000) {']],
  },
  {
    name: "takes an earlier run's admission for its own",
    edits: [[MEMBERSHIP, 'const isOld = index <= this.#node.log.startedAt ||', 'const isOld =']],
  },
  {
    name: 'finds no COMMIT twice',
    edits: [
      [
        LOG_STATE,
        "if (gidsIn(command).some((name) => this.#recent.has(name))) return { type: 'already-committed' };",
        '',
      ],
      [LOG_STATE, 'if (this.#recent.has(name)) throw new Error(`the log has COMMIT of ${name} twice`);', ''],
    ],
  },
  {
    name: 'a leader that starts from a snapshot knows all commits',
    edits: [[LOG_STATE, "if (asOf < this.#recentFrom) return { type: 'behind' };", '']],
  },
  {
    name: 'claims to have read what a snapshot skipped',
    edits: [[PROPOSALS, 'votes, asOf: this.#view.readUpTo() }', 'votes, asOf: this.#view.logState().index }']],
  },
  {
    name: 'writes before it has what precedes its admission',
    edits: [
      [
        MEMBERSHIP,
        "if (this.#state === 'member' && this.#node.log.queue.committed >= this.#epoch)",
        "if (this.#state === 'member')",
      ],
    ],
  },
  {
    name: 'depends on nothing',
    edits: [
      [
        ORIGIN,
        'this.#announcements.begin(event.gid, dependsOn);',
        'this.#announcements.begin(event.gid, 0 as LogIndex);',
      ],
    ],
  },
  {
    name: 'answers before the local commit',
    edits: [[COORDINATOR, 'if (!this.#hasCommitted(this.#settings.self, t.index)) return;', '']],
  },
  {
    name: 'answers a whole group with its first member',
    edits: [
      [
        COORDINATOR,
        "          this.#answer(t, { type: 'committed', index: t.index });\n        return;",
        "          for (const one of this.#transactions.values())\n            if (one.index === t.index) this.#answer(one, { type: 'committed', index: t.index });\n        return;",
      ],
    ],
  },
  {
    name: 'answers remote_apply with a member of a group',
    edits: [[COORDINATOR, 'if (!t.everywhere && this.#hasCommitted(', 'if (this.#hasCommitted(']],
  },
  {
    name: 'answers remote_apply after the local commit',
    edits: [[COORDINATOR, 'if (t.everywhere && ', 'if (t.index === 0 && t.everywhere && ']],
  },
  {
    name: 'reports a commit for remote_apply when it is decided',
    edits: [
      [
        DECISIONS,
        'if (member) this.#reports.decided(index, command);',
        "for (const to of this.#node.settings.nodes) if (to !== this.#node.settings.self) this.#node.send(to, { t: 'committed', index });",
      ],
    ],
  },
  {
    name: 'says committed when it only gave up waiting',
    edits: [
      [
        COORDINATOR,
        "this.#answer(one, { type: 'unknown', error: reports.unknown(one.gid) });",
        "this.#answer(one, { type: 'committed', index: one.index });",
      ],
    ],
  },
  {
    name: 'says aborted when it only gave up waiting',
    edits: [
      [
        COORDINATOR,
        "this.#answer(one, { type: 'unknown', error: reports.unknown(one.gid) });",
        "this.#answer(one, { type: 'aborted', error: reports.unknown(one.gid) });",
      ],
    ],
  },
  {
    name: 'the winner of a conflict waits',
    edits: [
      [PARTICIPANT, 'if (comparePriority(t.gidParts, other) < 0) {', 'if (comparePriority(t.gidParts, other) > 0) {'],
    ],
  },
  {
    name: 'priority differs from node to node',
    edits: [[GID, 'x - y ||\n', 'b.sequence - a.sequence ||\n']],
  },
  {
    name: 'clients keep locks that a replay needs',
    edits: [
      [
        PARTICIPANT,
        "if (holder.type === 'backend') {",
        "if (holder.type === 'backend') return;\n    if (holder.type === 'backend') {",
      ],
    ],
  },
  {
    name: "a refused entry stays in the leader's view",
    edits: [
      [
        PROPOSALS,
        '    this.#duties = undefined;\n    if (index === undefined) return;',
        '    if (index === undefined) return;',
      ],
    ],
  },
  {
    name: 'takes no proposal after a refused entry',
    edits: [[PROPOSALS, 'if (index === undefined) return;', 'return;']],
  },
  {
    name: 'a new member is silent from before its admission',
    edits: [[DUTIES, "if (command?.type === 'admit') this.#lastHealthyAt.set(command.node, now);", '']],
  },
  {
    name: 'nobody is excluded for silence',
    edits: [[DUTIES, 'if (silent >= this.#settings.heartbeatTimeout) {', 'if (silent >= 1e9) {']],
  },
  {
    name: 'votes are not given again after an admission',
    edits: [[LOG_READER, "if (membership.epoch === (index as number)) peers.step({ type: 'admitted' });", '']],
    because: 'the origin announces every undecided transaction again, and so asks for the vote',
  },
  {
    name: 'locks of an ended epoch are given away at once',
    edits: [[DUTIES, 'now - since >= FREE_LOCKS_AFTER * this.#settings.heartbeatTimeout', 'now >= since']],
  },
  {
    name: 'locks of an ended epoch are never given away',
    edits: [[DUTIES, 'now - since >= FREE_LOCKS_AFTER * this.#settings.heartbeatTimeout', 'now - since >= 1e9']],
  },
  {
    name: 'locks go with the epoch',
    edits: [
      [
        LOG_STATE,
        'return this.#locks.epochEnded(command.node, command.epoch);',
        'return this.#locks.free(command.node, command.epoch);',
      ],
    ],
  },
  {
    name: 'sessions keep locks when the lease is over',
    edits: [[AGENT, 'session.held.size > 0 && this.#now >= this.validUntil', 'session.held.size > 1000']],
    because: 'the model of a session looks at the lease itself, as the proxy does before it acts',
    noticedBy: 'test/unit/cluster-core',
  },
  {
    name: 'a lease is renewed by any answer',
    because: 'an answer must overtake the entry that ends the epoch, and the node then hear nothing for a lease',
    noticedBy: 'test/unit/cluster-core',
    edits: [[AGENT, '      if (index > read) return true;\n', '']],
  },
  {
    name: 'sessions of a node that is out are not ended',
    edits: [
      [
        AGENT,
        'if (session.held.size > 0) this.#lose(session, reason);',
        'if (session.held.size > 1000) this.#lose(session, reason);',
      ],
    ],
  },
  {
    name: 'what a statement has seen before it had its lock counts',
    edits: [[AGENT, 'localGrant !== undefined && this.#wasHeldElsewhere(waitsFor.lock, localGrant)', 'false']],
  },
  {
    name: 'who claims a lock waits for other nodes',
    because: 'the model has no statement that keeps the lock from them meanwhile',
    noticedBy: 'test/unit/cluster-core',
    edits: [[AGENT, 'if (!this.#view.waitsForOthers(waitsFor)) continue;', 'continue;']],
  },
  {
    name: 'a request for a lock is sent once',
    edits: [
      [
        AGENT,
        'if (first !== undefined && this.#now - first.sentAt >= this.#settings.resendAfter) this.#propose(session);',
        '',
      ],
      [AGENT, 'for (const session of this.#sessions.values()) this.#propose(session);', ''],
    ],
  },
  {
    name: 'what was withdrawn is not let go of',
    because: 'the session lets go of it in the end, and sessions of the model are short',
    noticedBy: 'test/unit/cluster-core',
    edits: [[AGENT, 'session.held.has(lockKey(lock, shared)) ? [] : [[lock, shared]]', '[]']],
  },
  {
    name: 'a copy of a request counts once more',
    because: 'what it is granted goes when the session ends, and sessions of the model are short',
    noticedBy: 'test/unit/commit',
    edits: [
      [LOCKS, '    if (this.has(command)) return NONE;\n', ''],
      [
        LOCKS,
        'return (this.#sessions.get(keyOf(node, epoch, session))?.lastRequest ?? -1) >= request;',
        'return node === 0 && epoch === 0 && session === request;',
      ],
    ],
  },
  {
    name: 'exclusive locks are granted beside shared ones',
    edits: [
      [
        LOCKS,
        'if (session !== waiter.session && (held.exclusive || !waiter.shared)) return true;',
        'if (session !== waiter.session && held.exclusive) return true;',
      ],
    ],
  },
  {
    name: 'no circle of waiting sessions is found',
    edits: [[LOCKS, 'if (blocker === start || visit(blocker)) return true;', 'if (visit(blocker)) return true;']],
  },
  {
    name: 'a single committer is believed to prove at once what several have done',
    because: 'the log has to be compacted before the next commit, and no other node to know better',
    noticedBy: 'test/unit/commit',
    edits: [
      [
        PROGRESS,
        'if (highest <= contiguous || index >= highest) return',
        'if (highest >= index || index >= highest) return',
      ],
    ],
  },
  {
    name: 'waits in PostgreSQL are not heard of',
    edits: [[AGENT, 'if (!this.#view.hasWaits(waits)) this.#view.propose(waits);', '']],
  },
  {
    name: 'a wait in PostgreSQL is believed when it is over',
    because: 'a request that fails for a circle that is none looks like one that fails for a circle',
    noticedBy: 'test/unit/commit',
    edits: [[LOCKS, 'if (session.waiter?.request === request) yield session;', 'if (request > 0) yield session;']],
  },
  {
    name: 'nobody is woken when a lock is let go of',
    edits: [
      [
        LOCKS,
        '    this.#wake(name, lock, outcomes);\n  }\n\n  // ---- one lock',
        '    this.#removeIfUnused(name, lock);\n  }\n\n  // ---- one lock',
      ],
    ],
  },
  {
    name: 'lets a later entry block an earlier one in catch-up',
    edits: [[PARTICIPANT, 'holder.isFetched === true) this.#displace(other);', 'false) this.#displace(other);']],
  },
  {
    name: 'takes writes while its live slot is being made',
    edits: [
      [
        MEMBERSHIP,
        "if (this.#state === 'member' && this.#node.log.queue.committed >= this.#epoch) return this.#unready;",
        "if (this.#state === 'member' && this.#node.log.queue.committed >= this.#epoch) return undefined;",
      ],
    ],
  },
  {
    name: 'asks to be let in though what it lacks is gone',
    edits: [[MEMBERSHIP, ' || this.#isHistoryLost ||', ' ||']],
  },
  {
    name: 'stays a member though what it lacks is gone',
    edits: [[MEMBERSHIP, "if (this.#isHistoryLost) return 'the other", "if (false) return 'the other"]],
    noticedBy: 'test/unit/cluster-core/node-core.test.ts',
  },
  {
    name: 'a conflict of one ends all of its group',
    edits: [
      [
        COORDINATOR,
        'this.#transactions.delete(group.gid);',
        'this.#transactions.delete(group.gid);\n    for (const one of group.members) one.error ??= group.error;',
      ],
    ],
  },
  {
    name: 'a group depends on what one of its members can have seen',
    because: 'a commit has to come between the PREPAREs of two that go together, and one of them to need it',
    noticedBy: 'test/unit/commit',
    edits: [
      [OWN, 'Math.max(...members.map((t) => t.dependsOn))', 'Math.min(...members.map((t) => t.dependsOn))'],
      [ANNOUNCEMENTS, 'Math.max(...all.map((one) => one.dependsOn))', 'Math.min(...all.map((one) => one.dependsOn))'],
    ],
  },
  {
    name: 'commits once more what a crash left of a group',
    edits: [[COORDINATOR, 't.gidsToCommit = t.gidsToCommit.filter((gid) => prepared.has(gid));', '']],
  },
  {
    name: 'does not know its own group after a restart',
    edits: [
      [
        PARTICIPANT,
        'if (members !== undefined && t === undefined && last',
        'if (index === 0 && members !== undefined && last',
      ],
    ],
  },
  {
    name: 'knows what is to be committed by the name of the group alone',
    edits: [[QUEUE, 'members === undefined ? [gid] : [gid, ...members];', '(members === undefined ? [gid] : [gid]);']],
  },
  {
    name: 'a group waits for clients that do not come back',
    edits: [[RETURNING, 'if (!haveReturned && now < awaited.until) {', 'if (!haveReturned) {']],
  },
  {
    name: 'a group waits for as long as its proxy is busy',
    edits: [[RETURNING, 'at: now + this.#maxWait,', 'at: Infinity,']],
  },
  {
    name: 'counts on a holder that has not confirmed its epoch',
    edits: [[DUTIES, 'new Map(confirmed)', 'this.#overlay.members']],
    because: 'all holders have to be recloned while a request for admission is on its way',
    noticedBy: 'test/unit/cluster-core/leader-duties.test.ts',
  },
  {
    name: 'takes a member that it has voted for for a copy',
    edits: [[PARTICIPANT, 'if (isOver || isDissolved ||', 'if (isOver ||']],
    because: 'the announcement of a group has to be overtaken by those of its members, and by a vote',
    noticedBy: 'test/unit/commit/participant.test.ts',
  },
  {
    name: 'a group that waits for long is waited for',
    edits: [[COORDINATOR, 'waited >= Math.min(voteTimeout / 2, GROUP_VOTE_TIMEOUT)', 'waited >= 1e9']],
    because: 'its members vote for it in the end, or are excluded for that they do not',
    noticedBy: 'test/unit/commit',
  },
  {
    name: 'upgrades the log before all nodes can read it',
    edits: [[DUTIES, 'reported.length === voters.length || version < SINCE_0_11', 'SINCE_0_11 > 0']],
  },
  {
    name: 'raft: does not ask again for what a voter acknowledged before its vote counted',
    because: 'nothing new may be appended meanwhile, which is so once in ten thousand runs',
    noticedBy: 'test/unit/consensus',
    edits: [
      [LEADER, 'progress.match < this.#log.lastIndex || progress.isUncounted', 'progress.match < this.#log.lastIndex'],
    ],
  },
  {
    name: 'raft: counts its own log before it is durable',
    edits: [[RAFT, 'this.#lead.committable(this.#replica.durable)', 'this.#lead.committable(this.lastIndex)']],
  },
  {
    name: 'raft: lets followers count its log before it is durable',
    edits: [[RAFT, 'this.#lead.replicate(this.#replica.durable)', 'this.#lead.replicate(this.lastIndex)']],
  },
  {
    name: 'raft: a follower counts its own log before it is durable',
    edits: [
      [
        FOLLOWER,
        'Math.min(this.#leaderStored, replica.durable)',
        'Math.min(this.#leaderStored, replica.log.lastIndex)',
      ],
    ],
  },
  {
    name: 'raft: reads without what followers may have taken for committed',
    edits: [[LEADER, 'at(Math.max(this.#log.commit, this.#sentStored))', 'this.#log.commit']],
  },
  {
    name: 'raft: leads before its no-op is committed',
    edits: [
      [
        RAFT,
        'return this.#lead !== null && this.#replica.delivered >= this.#lead.noop;',
        'return this.#lead !== null;',
      ],
    ],
  },
  {
    name: 'raft: commits an earlier term by counting',
    because: 'figure 8 of the Raft paper needs five elections in a row',
    noticedBy: 'test/transcripts',
    edits: [[LEADER, 'this.#log.termAt(index) === this.#term ? index', 'true ? index']],
  },
  {
    name: 'raft: votes for a shorter log',
    edits: [
      [RAFT, 'if (!free || !this.#mayLead(message)) {', 'if (!free) {'],
      [RAFT, '&& this.#mayLead(message);', ';'],
    ],
  },
  {
    name: 'raft: votes before the vote is durable',
    because: 'a crash must fall between vote and disk, twice in one term',
    noticedBy: 'test/unit/consensus',
    edits: [
      [
        RAFT,
        "this.#sendAfterSync(from, { type: 'voteReply', term: this.#term, granted: true });",
        "this.#send(from, { type: 'voteReply', term: this.#term, granted: true });",
      ],
    ],
  },
  {
    name: 'raft: acknowledges before the entries are durable',
    edits: [
      [
        RAFT,
        'sendAfterSync: (reply) => this.#sendAfterSync(leader, this.#toLeader(reply)),',
        'sendAfterSync: (reply) => this.#send(leader, this.#toLeader(reply)),',
      ],
    ],
  },
];
