import * as z from 'zod';
import { literal } from '../runtime/sql-text.ts';
import type { NamedSequence } from '../sql/scopes/sequences.ts';
import { signed, verified } from './signature.ts';

/**
 * The allocations that multimaster.claim_values() and multimaster.extend_values() return for the other nodes
 * (catalog/sql/sequences/blocks.sql). `blocks` lists the values of the sequence that each node has.
 */
const ALLOCATIONS = z.array(
  z.object({
    sequence: z.string(),
    fresh: z.boolean(),
    blocks: z.array(z.tuple([z.int(), z.string(), z.boolean()])),
    /**
     * In a handover, the node that continues the sender's block (catalog/sql/sequences/order.sql). Sent from protocol
     * version 8 on.
     */
    recipient: z.int().optional(),
  }),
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
   * Returns the statements that replay the message, and the names of its sequences. Returns undefined if the message
   * was not signed for this gid.
   */
  replay(content: Buffer, gid: string, mayRefuse = false): { statements: string[]; sequences: string[] } | undefined {
    const body = verified(this.#secret, 'sequences', content);
    if (body === undefined) return undefined;
    const message = JSON.parse(body) as { gid: string; claims: Allocations };
    if (message.gid !== gid) return undefined;
    return {
      statements: message.claims.flatMap((allocation) => replayStatements(allocation, mayRefuse)),
      sequences: message.claims.map(({ sequence }) => sequence),
    };
  }
}

function replayStatements({ sequence, fresh, blocks, recipient }: Allocations[number], mayRefuse: boolean): string[] {
  const [relation, rows] = [`${literal(sequence)}::pg_catalog.regclass`, literal(JSON.stringify(blocks))];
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

type Finding =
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
  const toSend = findings.filter((one) => 'blocks' in one);
  return {
    toSend: toSend.length === 0 ? undefined : JSON.stringify(toSend),
    lost: findings.find((one) => 'lost' in one)?.sequence,
    due: findings.flatMap((one) => ('lost' in one ? [one.lost] : 'due' in one ? [one.due] : [])),
    apart: findings.filter((one) => 'apart' in one),
    unordered: toSend.flatMap((one) => one.unordered ?? []),
  };
}
