import * as z from 'zod';
import type { ErrorReport, LogCommand, Rejection } from '../../commit/core/types.ts';
import type { Message } from '../../consensus/core/messages.ts';
import type { VoterState } from '../../consensus/core/voting-right.ts';
import type { Entry, Snapshot } from '../../consensus/core/entries.ts';
import type { TableUser } from '../../ports/migrations.ts';
import type { HistoryPiece } from '../../replication/history/history-server.ts';
import { count } from '../../runtime/state-file.ts';
import { CONTENTIONS } from '../../ports/lease.ts';
import { SCOPE_MODES, type Scope } from '../../sql/core/scopes.ts';
import { RESOURCES } from '../core/health/report.ts';
import type { DataDigest } from '../core/lineage.ts';
import type { HealthReport, Impairment, LinkReport, Slowness } from '../core/health/report.ts';
import type { NeedsReport } from '../core/health/shortages.ts';
import { RULING_TYPES, STAND_IN_STATES } from '../core/lease/claim.ts';
import type { Blocker, Claim, ClaimTimes, Ruling } from '../core/lease/claim.ts';
import type { ProofRequest } from '../core/proof/messages.ts';
import { Unreadable } from './frames.ts';
import type { LinkKind } from './handshake.ts';
import { ACTIVITY_ACTIONS } from '../messages.ts';
import type { Chunk, CloneMessage, HistoryMessage, PeerMessage } from '../messages.ts';

/** A schema for every field of `T`, so that a new field does not compile without one. */
type Shape<T> = { readonly [Field in keyof Omit<T, 't' | 'type'>]-?: z.ZodType };
/** The field schemas of each variant of a discriminated union, by tag. */
type Variants<Union extends Record<Tag, string>, Tag extends string> = {
  readonly [Member in Union as Member[Tag]]: Shape<Member>;
};
type Shapes = Readonly<Record<string, z.ZodRawShape>>;

const text = z.string();
const flag = z.boolean();
const number = z.number();
/** A figure that is only displayed, and may be NaN or infinite. */
const estimate = z.custom<number>((value) => typeof value === 'number', 'expected number');
const bytes = z.instanceof(Uint8Array);

const object = <T>(shape: Shape<T>): z.ZodType => z.object(shape);

/** Returns a schema for an object whose `type` field selects one of `shapes`. Any other `type` is invalid. */
function closedUnion(shapes: Shapes): z.ZodType {
  const [first, ...rest] = Object.entries(shapes).map(([type, shape]) => z.object({ type: z.literal(type), ...shape }));
  return z.discriminatedUnion('type', [first, ...rest]);
}

/** Like `closedUnion`, but an object of any other `type` is valid if it has the shape `fallback`. */
function openUnion(shapes: Shapes, fallback: z.ZodRawShape): z.ZodType {
  const otherType = text.refine((type) => !Object.hasOwn(shapes, type), { abort: true });
  // Without the pipe, zod would report only that check, and not why a value lacks the shape of its type.
  return z.union([closedUnion(shapes), z.object({ type: otherType, ...fallback }).pipe(z.any())]);
}

const scopes = z.array(
  object<Scope>({
    table: text,
    mode: z.enum(SCOPE_MODES),
    index: text.optional(),
    equalities: z.array(z.tuple([text, z.array(text)])),
    isExact: flag,
    otherKeys: z.array(z.tuple([text, z.array(text)])).optional(),
    policy: text.optional(),
    removalCheck: text.optional(),
    isWeak: flag.optional(),
    isOptional: flag.optional(),
    isDeferred: flag.optional(),
  }),
);

const claim = object<Claim>({
  gid: text,
  database: text,
  backend: count,
  held: scopes,
  removedFrom: z.array(text).optional(),
  request: count,
  wanted: scopes.optional(),
  running: scopes.optional(),
  standIns: z.enum(STAND_IN_STATES),
  isLong: flag,
  isUrgent: flag,
  released: scopes.optional(),
  blockedIn: scopes.optional(),
  awaited: z.array(text).optional(),
  canStepBack: flag.optional(),
});

const ruling = z.object({
  type: z.enum(RULING_TYPES),
  gid: text,
  request: count,
  blockers: z.array(object<Blocker>({ gid: text, backend: count, table: text, mayDeadlock: flag })).optional(),
  contention: z.enum(CONTENTIONS).optional(),
} satisfies Record<keyof Ruling, z.ZodType>);

const errorReport = object<ErrorReport>({
  sqlstate: text,
  message: text,
  detail: text.optional(),
  hint: text.optional(),
  fields: z.object({}).catchall(text.optional()).optional(),
});

const lockRequest = { node: count, epoch: count, session: count, request: count };
const proposed = { serializable: count.optional(), attempt: count.optional(), committed: count.optional() };
const COMMANDS: Variants<LogCommand, 'type'> = {
  commit: {
    gid: text,
    members: z.array(text).optional(),
    database: text,
    time: number,
    dependsOn: count,
    notify: flag,
    finishedBy: count.optional(),
    ...proposed,
  },
  park: {
    gid: text,
    database: text,
    time: number,
    name: text,
    owner: text,
    isSerializable: flag,
    ...proposed,
  },
  rollback: { gid: text, finishedBy: count },
  admit: { node: count, previous: count, time: number, lost: z.array(text).optional() },
  exclude: {
    node: count,
    epoch: count,
    reason: text,
    time: number,
    slow: flag.optional(),
  },
  voter: { node: count, memory: text, time: number },
  voters: { voters: z.array(count) },
  lock: { ...lockRequest, lock: text, shared: flag, wait: flag, attempt: count.optional() },
  unlock: {
    ...lockRequest,
    locks: z.array(z.tuple([text, flag])).optional(),
    after: text.optional(),
    attempt: count.optional(),
  },
  'lock-waits': { ...lockRequest, blocks: z.array(count) },
  upgrade: { version: count },
  settings: { values: z.record(text, text) },
  'free-locks': { node: count, epoch: count },
  'serializable-home': { node: count, epoch: count },
};
const turnRecords = z.array(
  z.object({ key: text, serial: count, view: count, state: text.optional(), isUncertain: flag.optional() }),
);
/**
 * Unknown command types are invalid, because a leader must not append a command that it cannot read. Newer proxies do
 * not propose such commands until all nodes can read them: see commit/core/protocol-version.ts.
 */
const command = closedUnion(COMMANDS);

const REJECTIONS = {
  'origin-lacks': { index: count },
  'holders-away': { name: text, nodes: z.array(count) },
  'name-in-use': { name: text },
} satisfies Partial<Variants<Rejection, 'type'>>;
const rejection = openUnion(REJECTIONS, { nodes: z.array(count).optional() });

const entry = object<Entry>({ index: count, term: count, payload: bytes });
const snapshot = object<Snapshot>({ index: count, term: count, state: bytes });

const ofTerm = { term: count };
const last = { term: count, lastIndex: count, lastTerm: count };
const before = { term: count, prevIndex: count, prevTerm: count, commit: count, stored: count.optional() };
const REPLIES = {
  appendAccepted: { term: count, match: count, infers: flag.optional() },
  appendRejected: { term: count, prevIndex: count, hintIndex: count, hintTerm: count },
  heartbeatReply: { term: count, round: count },
};
const RAFT: Variants<Message, 'type'> = {
  ...REPLIES,
  preVote: last,
  preVoteReply: { term: count, forTerm: count, granted: flag },
  vote: { ...last, transfer: flag },
  voteReply: { term: count, granted: flag },
  append: { ...before, entries: z.array(entry) },
  commit: before,
  heartbeat: {
    term: count,
    commit: count,
    round: count,
    floorEntry: z.object({ memory: text, index: count }).optional(),
  },
  snapshot: { term: count, snapshot },
  learner: { term: count, memory: text, reply: closedUnion(REPLIES), needsFloorEntry: flag.optional() },
  timeoutNow: ofTerm,
  stale: ofTerm,
};

const founders = z.array(z.tuple([count, text]));
const memory = object<VoterState>({ name: text, counts: flag, founders: founders.nullable() });

const health = object<HealthReport>({
  sentAt: number,
  links: z.array(object<LinkReport>({ peer: count, silence: number, echo: number.optional() })),
  latencies: z.object(Object.fromEntries(RESOURCES.map((resource) => [resource, number.optional()]))),
  allowance: number,
  wantsChecks: flag,
  isAvailable: flag,
  canLead: flag,
  needs: object<NeedsReport>({ lacks: z.array(text), has: z.array(text) }).optional(),
  impairments: z.array(
    object<Impairment>({
      node: count,
      slowness: object<Slowness>({ resource: z.enum(RESOURCES), latency: number, usual: number }).optional(),
      probation: number.optional(),
      cutFrom: count.optional(),
      isBarred: flag,
    }),
  ),
});

const digest = object<DataDigest>({ isEmpty: flag, major: count, portable: text, exact: text });
const lineage = z.discriminatedUnion('state', [
  z.looseObject({ state: z.enum(['unknown', 'withdrawn']) }),
  z.looseObject({ state: z.literal('offered'), data: digest }),
  z.looseObject({ state: z.literal('settled'), data: digest.optional(), logs: z.array(text).optional() }),
]);

const MESSAGES: Variants<PeerMessage, 't'> = {
  raft: { m: openUnion(RAFT, ofTerm) },
  beat: {
    wall: number,
    clock: number,
    committed: count,
    epoch: count,
    postgres: flag,
    bypassed: flag,
    copyMark: count.optional(),
    lineage: lineage.optional(),
    votes: flag,
    isCopy: flag.optional(),
    needed: count.optional(),
    decided: count,
    version: count,
    nodes: text.optional(),
    voters: text.optional(),
    removes: count.optional(),
    hasReferee: flag.optional(),
    isFollower: flag.optional(),
    isReadable: flag.optional(),
    lagMs: number.optional(),
    security: count,
    health: health.optional(),
    proof: object<ProofRequest>({ duration: number, askedAt: number.optional(), isUrgent: flag }),
  },
  proof: { epoch: count, askedAt: number },
  settings: { values: z.record(text, text) },
  'revoke-proof': { term: count, id: count },
  'proof-revoked': { term: count, id: count },
  announce: {
    gid: text,
    members: z.array(text).optional(),
    database: text,
    dependsOn: count,
    data: bytes.optional(),
  },
  fetch: { gid: text, offset: count, limit: count },
  offer: { name: text, database: text, length: count, dependsOn: count, gid: text.optional(), maySkipChecks: flag },
  'offer-end': { name: text },
  'offer-ended': { name: text },
  vote: { gid: text, epoch: count, error: errorReport.optional(), isOriginFirst: flag.optional() },
  progress: { gid: text, isBlocked: flag.optional() },
  'want-lease': { term: count, isUrgent: flag },
  'stand-in': {
    gid: text,
    database: text,
    dependsOn: count,
    locks: bytes,
    isComplete: flag,
    backend: count,
  },
  'stand-in-ready': { gid: text, isHeld: flag },
  claims: {
    term: count,
    serial: count,
    isComplete: flag,
    claims: z.array(z.tuple([claim, object<ClaimTimes>({ began: number, asked: number, active: number })])),
    ended: z.array(text),
  },
  rulings: { term: count, rulings: z.array(ruling), wantsAll: flag },
  'long-transactions': { gids: z.array(text), waits: z.array(z.tuple([text, text])) },
  migrations: { databases: z.array(text) },
  'want-table-users': { id: count, database: text, locks: z.array(z.tuple([text, text])) },
  'table-users': {
    id: count,
    users: z.array(object<TableUser>({ pid: count, transaction: text, relation: text, age: number, isWaiting: flag })),
  },
  'schema-statement': {
    gid: text,
    database: text,
    backend: count,
    words: z.array(text),
    changes: z.array(z.array(text)),
  },
  'schema-end': { gid: text },
  turns: {
    database: text,
    message: z.object({
      view: count,
      round: count,
      body: z.discriminatedUnion('type', [
        z.object({ type: z.enum(['sync', 'reset']) }),
        z.object({ type: z.literal('report'), held: z.array(text), released: turnRecords }),
        z.object({ type: z.literal('want'), id: text, keys: z.array(text), isAll: flag }),
        z.object({ type: z.literal('release'), records: turnRecords, locked: z.array(text), obsolete: z.array(text) }),
        z.object({
          type: z.literal('grant'),
          id: text,
          records: turnRecords,
          kept: z.array(text),
          skipped: z.array(text),
        }),
        z.object({ type: z.literal('recall'), keys: z.array(text) }),
      ]),
    }),
  },
  'want-block': { id: count, database: text, sequence: text },
  'block-answer': { id: count, isDone: flag },
  'want-digests': {
    id: count,
    database: text,
    table: text.nullable(),
    after: z.array(text).nullable(),
    through: z.array(text).nullable(),
  },
  digests: { id: count, buckets: z.array(z.tuple([text, text])).nullable(), error: text.optional() },
  'want-logins': { id: count, role: text, database: text },
  logins: {
    id: count,
    list: z
      .object({
        port: count,
        backends: z.array(z.object({ pid: number, start: number, isRole: flag, isDatabase: flag })),
      })
      .optional(),
  },
  cancel: { id: count, pid: number, key: bytes },
  'cancel-answer': { id: count, isFound: flag },
  'want-activity': {
    id: count,
    action: z.enum(ACTIVITY_ACTIONS),
    database: text,
    role: text,
    pid: number,
    sequences: z.array(text).optional(),
    tables: z.array(text).optional(),
    command: text.optional(),
  },
  activity: { id: count, rows: text.optional(), error: errorReport.optional() },
  report: {
    version: text,
    commit: text.optional(),
    startedAt: text,
    maintenance: text.nullable(),
    clients: z.array(z.tuple([text, count])),
    retainedWal: estimate,
    profile: z.array(z.tuple([text, text])),
    problems: z.array(z.object({ code: text, headline: text })).optional(),
    historyFrom: count.optional(),
  },
  'not-active': { gid: text, asOf: count },
  ask: { gids: z.array(text) },
  contend: { loser: text, winner: text, table: text.optional() },
  propose: {
    term: count,
    command,
    votes: z.array(z.tuple([count, count])),
    asOf: count,
    version: count.optional(),
    mustBeCurrent: flag.optional(),
  },
  rejected: { term: count, command, reason: rejection },
  suspect: { node: count, epoch: count, reason: text, slow: flag },
  committed: { index: count },
  'want-committed': { index: count },
  memories: { known: founders },
  memory: { asker: text, memory, confirmed: founders.nullable() },
  secrets: { reports: z.array(text).max(2) },
  'let-in': { memory: text },
  'read-index': { id: count },
  'read-index-is': { id: count, index: count.optional() },
  outcome: { id: count, gid: text },
  'outcome-is': { id: count, outcome: text.optional() },
  history: {
    id: count,
    database: text,
    after: count,
    limit: count,
    headersOnly: flag,
    fresh: flag.optional(),
  },
  clone: {
    id: count,
    from: count,
    limit: count,
    method: text.optional(),
    major: count.optional(),
    architecture: text.optional(),
    databases: z.array(text).optional(),
    all: flag.optional(),
  },
};

const chunk = object<Chunk>({
  gid: text,
  offset: count,
  bytes,
  last: flag,
  error: text.optional(),
  sqlstate: text.optional(),
});
const piece = object<HistoryPiece>({
  index: count,
  offset: count,
  bytes,
  last: flag,
  gid: text.optional(),
  members: z.array(text).optional(),
  time: number.optional(),
  after: count.optional(),
});
const history = object<HistoryMessage>({
  id: count,
  pieces: z.array(piece),
  end: flag,
  after: count.optional(),
  error: text.optional(),
  gone: flag.optional(),
  dropped: count.optional(),
  databases: z.array(text).optional(),
});
const clone = object<CloneMessage>({
  id: count,
  clone: bytes,
  end: flag,
  total: estimate,
  error: text.optional(),
  unlike: flag.optional(),
});

/**
 * The compiled schemas, by message type. Each is compiled at its first use, so that `pgmm` commands that receive no
 * peer messages do not start more slowly.
 */
const compiled = new Map<string, z.ZodType>();
const unknownMessage = z.object({ t: text });

function controlSchema(message: unknown): z.ZodType {
  const type = (message as Partial<PeerMessage> | null | undefined)?.t;
  if (typeof type !== 'string' || !Object.hasOwn(MESSAGES, type)) return unknownMessage;
  return compiled.getOrInsertComputed(type, () => z.compile(z.object(MESSAGES[type])));
}

/**
 * Selects the schema of a bulk message by its fields, because it has no type tag. `LocalData.onBulk` must use the same
 * tests.
 */
function bulkSchema(message: unknown): z.ZodType {
  if (typeof message !== 'object' || message === null) return chunk;
  return 'pieces' in message ? history : 'clone' in message ? clone : chunk;
}

/** Formats a validation error. For an `openUnion`, reports why the value matches none of the known types. */
function describeIssue(issue: z.core.$ZodIssue, parent: readonly PropertyKey[] = []): string {
  const path = [...parent, ...issue.path];
  const cause = issue.code === 'invalid_union' ? issue.errors.at(0)?.at(0) : undefined;
  if (cause !== undefined) return describeIssue(cause, path);
  return path.length === 0 ? issue.message : `${path.join('.')}: ${issue.message}`;
}

/**
 * Throws `Unreadable` for a malformed message. This error only closes the peer's connection, whereas an error in the
 * message's handler would end the process. Unknown fields and unknown message types are accepted, because newer proxies
 * may send them.
 */
export function assertReadable(kind: LinkKind, message: unknown): void {
  const { error } = (kind === 'control' ? controlSchema(message) : bulkSchema(message)).safeParse(message);
  if (error !== undefined) throw new Unreadable(`could not read a message: ${describeIssue(error.issues[0])}`);
}
