import { STEPS } from '../runtime/hybrid-clock.ts';
import type { Epoch, Gid, NodeId } from '../runtime/ids.ts';

/**
 * The fields of a gid. The triple (node, epoch, sequence) is unique, because a proxy numbers its transactions, and gets
 * a new epoch after a restart. The pair (clock, node) is the conflict priority: the older transaction wins.
 */
export interface GidParts {
  /** The cluster's name, which distinguishes its gids from other prepared transactions on the same server. */
  readonly cluster: string;
  readonly node: NodeId;
  readonly epoch: Epoch;
  readonly sequence: number;
  /** The hybrid logical clock (runtime/hybrid-clock.ts) when the gid was assigned. `priorityOf` may backdate it. */
  readonly clock: number;
}

const PREFIX = 'pgmm';

/**
 * Returns `pgmm:<cluster>:<node>:<epoch>:<sequence>:<clock>`, with the last three fields in base 36. The result is well
 * below PostgreSQL's limit of 200 bytes.
 */
export function formatGid(parts: GidParts): Gid {
  const { cluster, node, epoch, sequence, clock } = parts;
  const gid = [PREFIX, cluster, node, base36(epoch), base36(sequence), base36(clock)].join(':') as Gid;
  addToCache(gid, { cluster, node, epoch, sequence, clock });
  return gid;
}

/**
 * Numbers are formatted in chunks of five base-36 digits, which fit V8's small integers. V8 formats larger numbers as
 * floating point, which takes several times as long.
 */
const BASE36_CHUNK = 36 ** 5;

function base36(whole: number): string {
  if (whole < BASE36_CHUNK) return whole.toString(36);
  return base36(Math.floor(whole / BASE36_CHUNK)) + ((whole % BASE36_CHUNK) | 0).toString(36).padStart(5, '0');
}

/** The sequence numbers of groups start here, far above those of transactions, which start at 1. */
const FIRST_GROUP = 2 ** 40;

/** Returns the gid for the `number`-th group of this process. A group has the priority of its oldest transaction. */
export function groupGid(members: readonly Gid[], number: number): Gid {
  let oldest: GidParts | undefined;
  for (const gid of members) {
    const parts = parseGid(gid);
    if (parts !== undefined && (oldest === undefined || comparePriority(parts, oldest) < 0)) oldest = parts;
  }
  if (oldest === undefined) throw new Error('a group needs members');
  return formatGid({ ...oldest, sequence: FIRST_GROUP + number });
}

/** Returns the text that identifies a replay in the WAL: its gid and, for a group, the gids of its transactions. */
export const formatGidList = (gid: Gid, members: readonly Gid[] | undefined): string =>
  [gid, ...(members ?? [])].join(' ');

export function parseGidList(text: string): { readonly gid: string; readonly members: readonly string[] | undefined } {
  const [gid, ...members] = text.split(' ');
  return { gid, members: members.length > 0 ? members : undefined };
}

/**
 * A cache of recently formatted or parsed gids, because several steps of a commit parse the same gid. The cache is
 * cleared when it is full.
 */
const parsed = new Map<string, GidParts>();
const MAX_PARSED = 4096;

/** Parses a gid. Returns undefined if the text does not have the format of `formatGid`. */
export function parseGid(text: string): GidParts | undefined {
  const known = parsed.get(text);
  if (known !== undefined) return known;
  const parts = parseUncached(text);
  if (parts !== undefined) addToCache(text, parts);
  return parts;
}

function addToCache(text: string, parts: GidParts): void {
  if (parsed.size >= MAX_PARSED) parsed.clear();
  parsed.set(text, parts);
}

function parseUncached(text: string): GidParts | undefined {
  const fields = text.split(':');
  if (fields.length !== 6 || fields[0] !== PREFIX) return undefined;
  const node = Number(fields[2]);
  const [epoch, sequence, clock] = [fields[3], fields[4], fields[5]].map((field) => parseInt(field, 36));
  if (![node, epoch, sequence, clock].every((n) => Number.isSafeInteger(n) && n >= 0)) return undefined;
  return { cluster: fields[1], node: node as NodeId, epoch: epoch as Epoch, sequence, clock };
}

/**
 * Compares conflict priorities. The result is negative if `a` is older and therefore wins. No two transactions compare
 * equal.
 *
 * Transactions that wait for the same row on different nodes tend to resume in the same millisecond. The order of the
 * nodes is therefore shuffled for each millisecond, so that the same node does not always win.
 */
export function comparePriority(a: GidParts, b: GidParts): number {
  const [x, y] = [Math.floor(a.clock / STEPS), Math.floor(b.clock / STEPS)];
  return (
    x - y ||
    tieBreakHash(x, a.node) - tieBreakHash(y, b.node) ||
    a.node - b.node ||
    a.clock - b.clock ||
    a.epoch - b.epoch ||
    a.sequence - b.sequence
  );
}

/** Returns a deterministic 32-bit hash of both arguments, using the finalizer of MurmurHash3. */
function tieBreakHash(millisecond: number, node: NodeId): number {
  let hash = Math.imul((millisecond % 2 ** 32) ^ Math.imul(node, 0x9e3779b1), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}
