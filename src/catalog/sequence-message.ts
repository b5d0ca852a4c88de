import * as z from 'zod';
import { literal } from '../runtime/sql-text.ts';
import type { NamedSequence } from '../sql/scopes/sequences.ts';
import { signed, verified } from './signature.ts';

const POSITION = z.string().regex(/^-?\d+$/);

/** The changes that a transaction sends to the other nodes; see catalog/sql/sequences/keys.sql. */
const ALLOCATIONS = z.array(
  z.union([
    z.object({ sequence: z.string(), key: z.string(), era: z.int(), reserved: POSITION }),
    /** Without a key, it precedes a change of the sequence's bounds. */
    z.object({ sequence: z.string(), key: z.string().optional(), defined: POSITION }),
    /** The other kinds concern the proxies before SINCE_0_11; see upgrade/postgres/sequence-blocks/. */
    z.object({
      sequence: z.string(),
      fresh: z.boolean(),
      blocks: z.array(z.tuple([z.int(), z.string(), z.boolean()])),
      /** In a handover, the node that continues the sender's block. */
      recipient: z.int().optional(),
    }),
    z.object({ sequence: z.string(), converted: POSITION.nullable() }),
  ]),
);
type Allocations = z.infer<typeof ALLOCATIONS>;

/**
 * Encodes and replays the logical message in which a transaction allocates sequence values to nodes. The message
 * changes sequences on the other nodes, so it must not be forged. Like a schema statement, it is signed for one gid.
 */
export class SequenceMessages {
  readonly #secret: string;

  constructor(secret: string) {
    this.#secret = secret;
  }

  /** Returns the signed message. `claims` is the JSON array of allocations that PostgreSQL returned. */
  encode(gid: string, claims: string): string {
    return signed(this.#secret, 'sequences', JSON.stringify({ gid, claims: ALLOCATIONS.parse(JSON.parse(claims)) }));
  }

  /**
   * Returns the statements that replay the message, those that a follower adds, and the names of its sequences. Returns
   * undefined if the message was not signed for this gid.
   */
  replay(
    content: Buffer,
    gid: string,
    mayRefuse = false,
  ): Record<'statements' | 'moves' | 'sequences', string[]> | undefined {
    const body = verified(this.#secret, 'sequences', content);
    if (body === undefined) return undefined;
    const message = JSON.parse(body) as { gid: string; claims: Allocations };
    if (message.gid !== gid) return undefined;
    return {
      statements: message.claims.flatMap((allocation) => replayStatements(allocation, mayRefuse)),
      moves: message.claims.flatMap((one) =>
        'reserved' in one ? [`SELECT multimaster.follow_key(${literal(one.key)}, ${literal(one.sequence)})`] : [],
      ),
      sequences: message.claims.map(({ sequence }) => sequence),
    };
  }
}

function replayStatements(allocation: Allocations[number], mayRefuse: boolean): string[] {
  const name = literal(allocation.sequence);
  const relation = `${name}::pg_catalog.regclass`;
  if ('reserved' in allocation)
    return [`SELECT multimaster.reserve_values(${literal(allocation.key)}, ${allocation.era}, ${allocation.reserved})`];
  if ('defined' in allocation) {
    const key = allocation.key === undefined ? 'NULL' : literal(allocation.key);
    return [`SELECT multimaster.replay_key(${relation}, ${key}, ${allocation.defined})`];
  }
  if ('converted' in allocation)
    return [`SELECT multimaster.leave_blocks(${relation}, ${name}, ${allocation.converted ?? 'NULL'})`];
  const { fresh, blocks, recipient } = allocation;
  const rows = literal(JSON.stringify(blocks));
  return [
    ...(mayRefuse && !fresh ? [`SELECT multimaster.check_blocks(${relation}, ${rows})`] : []),
    ...(recipient === undefined
      ? []
      : [`SELECT multimaster.receive_values(${relation}, ${recipient}, ${rows}, ${mayRefuse})`]),
    `SELECT multimaster.divide_values(${relation}, ${rows}, ${fresh})`,
  ];
}

/** The result of multimaster.claim_values(), which checks the sequences that a transaction has used. */
export interface SequenceAllocations {
  /** The allocations to send to the other nodes, as JSON, or undefined if there are none. */
  readonly toSend: string | undefined;
  /** The names of the sequences in `toSend`. */
  readonly names: readonly string[];
  /** The sequences that have got a new key. `altered` is false if the transaction has created them. */
  readonly defined: readonly { readonly oid: number; readonly altered: boolean }[];
  /** The name of a sequence, if any, from which the transaction got values that belong to another node. */
  readonly lost: string | undefined;
  /** The OIDs of the sequences for which this node needs a new block of values. */
  readonly due: readonly number[];
  /**
   * The sequences whose values must be allocated in a separate transaction, because the snapshot of this transaction
   * may be too old. In each entry, `apart` is the OID, and `set` is true if setval() moved the sequence.
   */
  readonly apart: readonly { readonly apart: number; readonly sequence: string; readonly set: boolean }[];
  /** The sequences from which values were taken although another node had the highest block. */
  readonly unordered: readonly NamedSequence[];
}

export const NO_ALLOCATIONS: SequenceAllocations = {
  toSend: undefined,
  lost: undefined,
  names: [],
  defined: [],
  due: [],
  apart: [],
  unordered: [],
};

type Finding =
  | (Allocations[number] & SequenceAllocations['defined'][number])
  | (Allocations[number] & { readonly unordered?: NamedSequence })
  | { readonly lost: number; readonly sequence: string }
  | { readonly due: number }
  | SequenceAllocations['apart'][number];

/** Parses a result of multimaster.claim_values(). Returns undefined for any other text. */
export function readAllocations(answer: string | null): SequenceAllocations | undefined {
  if (answer?.startsWith('[') !== true) return undefined;
  // If the JSON has non-ASCII characters, it arrives as an array of one string: its UTF-8 bytes in hexadecimal.
  const json = answer.startsWith('["') ? Buffer.from(answer.slice(2, -2), 'hex').toString() : answer;
  const findings = JSON.parse(json) as Finding[];
  const toSend = findings.filter(
    (one): one is Extract<Finding, Allocations[number]> => !('lost' in one || 'due' in one || 'apart' in one),
  );
  return {
    toSend: toSend.length === 0 ? undefined : JSON.stringify(toSend),
    names: toSend.map(({ sequence }) => sequence),
    defined: findings.filter((one) => 'altered' in one),
    lost: findings.find((one) => 'lost' in one)?.sequence,
    due: findings.flatMap((one) => ('lost' in one ? [one.lost] : 'due' in one ? [one.due] : [])),
    apart: findings.filter((one) => 'apart' in one),
    unordered: toSend.flatMap((one) => ('unordered' in one ? (one.unordered ?? []) : [])),
  };
}
