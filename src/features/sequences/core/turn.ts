import type { Epoch, NodeId } from '../../../runtime/ids.ts';
import type { Position } from './types.ts';

/** The position at which a parked node's statements take values without the turn. */
interface Spot {
  readonly id: string;
  readonly node: NodeId;
  readonly epoch: Epoch;
  readonly at: Position;
  /** The position after which other nodes have taken values beyond the spot. */
  crossedAt?: Position;
}

/** The state of a sequence in the cluster, which moves with its turn. */
export interface Turn {
  position: Position;
  /** The era of further reservations. */
  era: number;
  /** The number of values that all nodes have taken. Unlike the position, it omits those that they have skipped. */
  count: bigint;
  /** The number of values that a node should leave to the others when it parks. */
  room: bigint;
  /** Changes when a parked node finds that others have taken its values, and when that can no longer be found out. */
  verdict: string;
  spots: Spot[];
}

export const encodeTurn = (turn: Turn): string =>
  JSON.stringify(turn, (_name, value: unknown) => (typeof value === 'bigint' ? String(value) : value));

const BIGINTS = new Set(['position', 'count', 'room', 'at', 'crossedAt']);

export const decodeTurn = (text: string): Turn =>
  JSON.parse(text, (name, value: unknown) => (BIGINTS.has(name) ? BigInt(value as string) : value)) as Turn;

export const max = (...numbers: bigint[]): bigint => numbers.reduce((a, b) => (a > b ? a : b));
export const min = (...numbers: bigint[]): bigint => numbers.reduce((a, b) => (a < b ? a : b));
