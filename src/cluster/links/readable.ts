import type { ErrorReport, LogCommand, Rejection } from '../../commit/core/types.ts';
import type { Message } from '../../consensus/core/messages.ts';
import type { Memory } from '../../consensus/core/standing.ts';
import type { Entry, Snapshot } from '../../consensus/core/entries.ts';
import type { TableUser } from '../../ports/migrations.ts';
import type { HistoryPiece } from '../../replication/history/history-server.ts';
import { SCOPE_MODES, type Scope } from '../../sql/core/scopes.ts';
import { RULING_TYPES, STAND_IN_STATES } from '../core/claims/claim.ts';
import type { Blocker, Claim, ClaimTimes, Ruling } from '../core/claims/claim.ts';
import { Unreadable } from './frames.ts';
import type { LinkKind } from './handshake.ts';
import type { BulkMessage, Chunk, CloneMessage, HistoryMessage, PeerMessage } from '../messages.ts';

/**
 * Whether what a peer has sent has the form of a message. Its parts rely on that, and what they throw ends the process;
 * here it ends the connection. Fields that this version does not know are let through, as are kinds of messages: later
 * versions have some.
 */
export function assertReadable(kind: LinkKind, message: unknown): void {
  const problem = kind === 'control' ? problemOfMessage(message) : BULK(message);
  if (problem !== undefined) throw new Unreadable(`could not read a message: it${problem}`);
}

/** Undefined, or what is wrong, beginning with the field. */
type Check = (value: unknown) => string | undefined;
type Fields = Readonly<Record<string, unknown>>;
/** Every field of a type: one that is added to it has to be added here. */
type Shape<T> = { readonly [Field in keyof Omit<T, 't' | 'type'>]-?: Check };

const isRecord = (value: unknown): value is Fields =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

const is =
  (what: string, test: (value: unknown) => boolean): Check =>
  (value) =>
    test(value) ? undefined : ` is not ${what}`;

const text = is('a text', (value) => typeof value === 'string');
const flag = is('true or false', (value) => typeof value === 'boolean');
const number = is('a number', Number.isFinite);
/** An index, a term, an epoch, a count. */
const whole = is('a whole number', (value) => Number.isSafeInteger(value) && (value as number) >= 0);
/** For show only. */
const estimate = is('a number', (value) => typeof value === 'number');
const bytes = is('bytes', (value) => value instanceof Uint8Array);

const among = (words: readonly unknown[]): Check => is('a known word', (value) => words.includes(value));

const optional =
  (check: Check): Check =>
  (value) =>
    value === undefined ? undefined : check(value);

const orNull =
  (check: Check): Check =>
  (value) =>
    value === null ? undefined : check(value);

const list =
  (check: Check): Check =>
  (value) => {
    if (!Array.isArray(value)) return ' is not a list';
    for (let i = 0; i < value.length; i++) {
      const problem = check(value[i]);
      if (problem !== undefined) return `[${i}]${problem}`;
    }
    return undefined;
  };

const pair =
  (first: Check, second: Check): Check =>
  (value) => {
    if (!Array.isArray(value) || value.length !== 2) return ' is not a pair';
    return first(value[0]) ?? second(value[1]);
  };

function record<T>(shape: Shape<T>): Check {
  const fields = Object.entries<Check>(shape);
  return (value) => {
    if (!isRecord(value)) return ' is not a record';
    for (const [name, check] of fields) {
      const problem = check(value[name]);
      if (problem !== undefined) return `.${name}${problem}`;
    }
    return undefined;
  };
}

/** By what a field says of the kind. */
function oneOf(field: string, kinds: Readonly<Record<string, Check>>, unknown: Check): Check {
  const known = new Map(Object.entries(kinds));
  return (value) => {
    if (!isRecord(value)) return ' is not a record';
    const kind = value[field];
    if (typeof kind !== 'string') return `.${field} is not a string`;
    return (known.get(kind) ?? unknown)(value);
  };
}

/**
 * Nobody proposes what others can't read (protocol-version.ts), so a leader would write down something that nobody can.
 */
const refused: Check = () => ' is of an unknown kind';
const passed: Check = () => undefined;

const scopes = list(
  record<Scope>({
    table: text,
    mode: among(SCOPE_MODES),
    index: optional(text),
    equalities: list(pair(text, list(text))),
    isExact: flag,
    otherKeys: optional(list(pair(text, list(text)))),
    policy: optional(text),
    isWeak: optional(flag),
    isOptional: optional(flag),
    isDeferred: optional(flag),
  }),
);

const claim = record<Claim>({
  gid: text,
  database: text,
  backend: whole,
  held: scopes,
  request: whole,
  wanted: optional(scopes),
  running: optional(scopes),
  standIns: among(STAND_IN_STATES),
  isLong: flag,
  isUrgent: flag,
});

const rulingFields = record<Ruling>({
  gid: text,
  request: whole,
  blockers: optional(list(record<Blocker>({ gid: text, backend: whole, table: text, mayDeadlock: flag }))),
});
const ruling = oneOf('type', Object.fromEntries(RULING_TYPES.map((type) => [type, rulingFields])), refused);

type Of<Union, Key extends string, Kind> = Extract<Union, Readonly<Record<Key, Kind>>>;
type Kinds<Union extends Readonly<Record<Key, string>>, Key extends string> = {
  readonly [Kind in Union[Key]]: Check;
};

const error = record<ErrorReport>({
  sqlstate: text,
  message: text,
  detail: optional(text),
  hint: optional(text),
  fields: optional((value) => (isRecord(value) ? list(optional(text))(Object.values(value)) : ' is not a record')),
});

type Command<Kind> = Of<LogCommand, 'type', Kind>;
const lockRequest = { node: whole, epoch: whole, session: whole, request: whole };
const proposed = { serializable: optional(whole), attempt: optional(whole), committed: optional(whole) };
const COMMANDS: Kinds<LogCommand, 'type'> = {
  commit: record<Command<'commit'>>({
    gid: text,
    members: optional(list(text)),
    database: text,
    time: number,
    dependsOn: whole,
    notify: flag,
    finishedBy: optional(whole),
    ...proposed,
  }),
  park: record<Command<'park'>>({
    gid: text,
    database: text,
    time: number,
    name: text,
    owner: text,
    isSerializable: flag,
    ...proposed,
  }),
  rollback: record<Command<'rollback'>>({ gid: text, finishedBy: whole }),
  admit: record<Command<'admit'>>({ node: whole, previous: whole, time: number, lost: optional(list(text)) }),
  exclude: record<Command<'exclude'>>({
    node: whole,
    epoch: whole,
    reason: text,
    time: number,
    slow: optional(flag),
  }),
  voter: record<Command<'voter'>>({ node: whole, memory: text, time: number }),
  lock: record<Command<'lock'>>({ ...lockRequest, lock: text, shared: flag, wait: flag, attempt: optional(whole) }),
  unlock: record<Command<'unlock'>>({
    ...lockRequest,
    locks: optional(list(pair(text, flag))),
    attempt: optional(whole),
  }),
  'lock-waits': record<Command<'lock-waits'>>({ ...lockRequest, blocks: list(whole) }),
  upgrade: record<Command<'upgrade'>>({ version: whole }),
  'free-locks': record<Command<'free-locks'>>({ node: whole, epoch: whole }),
  'serializable-home': record<Command<'serializable-home'>>({ node: whole, epoch: whole }),
};
const command = oneOf('type', COMMANDS, refused);

const plainRejection: Check = (value) =>
  record<Of<Rejection, 'type', 'epoch-ended'>>({})(value) ??
  text((value as Fields)['type']) ??
  optional(list(whole))((value as Fields)['nodes']);
type Reason<Kind> = Of<Rejection, 'type', Kind>;
const REJECTIONS = {
  'origin-lacks': record<Reason<'origin-lacks'>>({ index: whole }),
  'holders-away': record<Reason<'holders-away'>>({ name: text, nodes: list(whole) }),
  'name-in-use': record<Reason<'name-in-use'>>({ name: text }),
};
const rejection = oneOf('type', REJECTIONS, plainRejection);

const entry = record<Entry>({ index: whole, term: whole, payload: bytes });
const snapshot = record<Snapshot>({ index: whole, term: whole, state: bytes });

type Raft<Kind> = Of<Message, 'type', Kind>;
const ofTerm = record<{ term: number }>({ term: whole });
const last = { term: whole, lastIndex: whole, lastTerm: whole };
const before = { term: whole, prevIndex: whole, prevTerm: whole, commit: whole, stored: optional(whole) };
const REPLIES = {
  appendAccepted: record<Raft<'appendAccepted'>>({ term: whole, match: whole, infers: optional(flag) }),
  appendRejected: record<Raft<'appendRejected'>>({ term: whole, prevIndex: whole, hintIndex: whole, hintTerm: whole }),
  heartbeatReply: record<Raft<'heartbeatReply'>>({ term: whole, round: whole }),
};
const RAFT: Kinds<Message, 'type'> = {
  ...REPLIES,
  preVote: record<Raft<'preVote'>>(last),
  preVoteReply: record<Raft<'preVoteReply'>>({ term: whole, forTerm: whole, granted: flag }),
  vote: record<Raft<'vote'>>({ ...last, transfer: flag }),
  voteReply: record<Raft<'voteReply'>>({ term: whole, granted: flag }),
  append: record<Raft<'append'>>({ ...before, entries: list(entry) }),
  commit: record<Raft<'commit'>>(before),
  heartbeat: record<Raft<'heartbeat'>>({ term: whole, commit: whole, round: whole }),
  snapshot: record<Raft<'snapshot'>>({ term: whole, snapshot }),
  learner: record<Raft<'learner'>>({ term: whole, memory: text, reply: oneOf('type', REPLIES, refused) }),
  timeoutNow: ofTerm,
  stale: ofTerm,
};

const founders = list(pair(whole, text));
const memory = record<Memory>({ name: text, counts: flag, founders: orNull(founders) });

type Peer<Kind> = Of<PeerMessage, 't', Kind>;
const MESSAGES: Kinds<PeerMessage, 't'> = {
  raft: record<Peer<'raft'>>({ m: oneOf('type', RAFT, ofTerm) }),
  beat: record<Peer<'beat'>>({
    clock: number,
    committed: whole,
    epoch: whole,
    postgres: flag,
    bypassed: optional(flag),
    votes: optional(flag),
    needed: optional(whole),
    decided: optional(whole),
    version: optional(whole),
    nodes: optional(text),
    voters: optional(text),
    security: optional(whole),
  }),
  announce: record<Peer<'announce'>>({
    gid: text,
    members: optional(list(text)),
    database: text,
    dependsOn: whole,
    data: optional(bytes),
  }),
  fetch: record<Peer<'fetch'>>({ gid: text, offset: whole, limit: whole }),
  vote: record<Peer<'vote'>>({ gid: text, epoch: whole, error: optional(error) }),
  progress: record<Peer<'progress'>>({ gid: text, isBlocked: optional(flag) }),
  'want-lease': record<Peer<'want-lease'>>({ term: whole, isUrgent: flag }),
  'stand-in': record<Peer<'stand-in'>>({
    gid: text,
    database: text,
    dependsOn: whole,
    locks: bytes,
    isComplete: optional(flag),
    backend: optional(whole),
  }),
  'stand-in-ready': record<Peer<'stand-in-ready'>>({ gid: text, isHeld: optional(flag) }),
  claims: record<Peer<'claims'>>({
    term: whole,
    serial: whole,
    isComplete: flag,
    claims: list(pair(claim, record<ClaimTimes>({ began: number, asked: number, active: number }))),
    ended: list(text),
  }),
  rulings: record<Peer<'rulings'>>({ term: whole, rulings: list(ruling), wantsAll: flag }),
  'long-transactions': record<Peer<'long-transactions'>>({ gids: list(text), waits: list(pair(text, text)) }),
  migrations: record<Peer<'migrations'>>({ databases: list(text) }),
  'want-table-users': record<Peer<'want-table-users'>>({ id: whole, database: text, locks: list(pair(text, text)) }),
  'table-users': record<Peer<'table-users'>>({
    id: whole,
    users: list(record<TableUser>({ pid: whole, transaction: text, relation: text, age: number, isWaiting: flag })),
  }),
  'want-block': record<Peer<'want-block'>>({ id: whole, database: text, sequence: text }),
  'block-answer': record<Peer<'block-answer'>>({ id: whole, isDone: flag }),
  'want-digests': record<Peer<'want-digests'>>({
    id: whole,
    database: text,
    table: orNull(text),
    after: orNull(list(text)),
    through: orNull(list(text)),
  }),
  digests: record<Peer<'digests'>>({ id: whole, buckets: orNull(list(pair(text, text))), error: optional(text) }),
  report: record<Peer<'report'>>({
    version: text,
    startedAt: text,
    maintenance: orNull(text),
    clients: list(pair(text, whole)),
    retainedWal: estimate,
    profile: list(pair(text, text)),
  }),
  'not-active': record<Peer<'not-active'>>({ gid: text, asOf: whole }),
  ask: record<Peer<'ask'>>({ gids: list(text) }),
  contend: record<Peer<'contend'>>({ loser: text, winner: text, table: optional(text) }),
  propose: record<Peer<'propose'>>({
    term: whole,
    command,
    votes: list(pair(whole, whole)),
    asOf: whole,
    version: optional(whole),
  }),
  rejected: record<Peer<'rejected'>>({ term: whole, command, reason: rejection }),
  suspect: record<Peer<'suspect'>>({ node: whole, epoch: whole, reason: text, slow: flag }),
  committed: record<Peer<'committed'>>({ index: whole }),
  memories: record<Peer<'memories'>>({ known: founders }),
  memory: record<Peer<'memory'>>({ asker: text, memory, confirmed: orNull(founders) }),
  'let-in': record<Peer<'let-in'>>({ memory: text }),
  'read-index': record<Peer<'read-index'>>({ id: whole }),
  'read-index-is': record<Peer<'read-index-is'>>({ id: whole, index: optional(whole) }),
  outcome: record<Peer<'outcome'>>({ id: whole, gid: text }),
  'outcome-is': record<Peer<'outcome-is'>>({ id: whole, outcome: optional(text) }),
  history: record<Peer<'history'>>({
    id: whole,
    database: text,
    after: whole,
    limit: whole,
    headersOnly: flag,
    fresh: optional(flag),
  }),
  clone: record<Peer<'clone'>>({
    id: whole,
    from: whole,
    limit: whole,
    method: optional(text),
    major: optional(whole),
    architecture: optional(text),
    databases: optional(list(text)),
    all: optional(flag),
  }),
};
const problemOfMessage = oneOf('t', MESSAGES, passed);

const chunk = record<Chunk>({
  gid: text,
  offset: whole,
  bytes,
  last: flag,
  error: optional(text),
  sqlstate: optional(text),
});
const piece = record<HistoryPiece>({
  index: whole,
  offset: whole,
  bytes,
  last: flag,
  gid: optional(text),
  members: optional(list(text)),
  time: optional(number),
  after: optional(whole),
});
const history = record<HistoryMessage>({
  id: whole,
  pieces: list(piece),
  end: flag,
  after: optional(whole),
  error: optional(text),
  gone: optional(flag),
  dropped: optional(whole),
  databases: optional(list(text)),
});
const clone = record<CloneMessage>({
  id: whole,
  clone: bytes,
  end: flag,
  total: estimate,
  error: optional(text),
  unlike: optional(flag),
});
/** Told apart as LocalData.onBulk does. */
const BULK: Check = (value) => {
  if (!isRecord(value)) return ' is not a record';
  const has = (field: keyof HistoryMessage | keyof CloneMessage): boolean => field in (value as Partial<BulkMessage>);
  return has('pieces') ? history(value) : has('clone') ? clone(value) : chunk(value);
};
