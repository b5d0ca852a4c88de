import { z } from 'zod';
import { literal } from '../runtime/sql-text.ts';
import { signed, verified } from './signature.ts';

/**
 * What multimaster.claim_values() and multimaster.extend_values() say that the other nodes must know
 * (sql/sequences/blocks.sql): by node, the values it holds.
 */
const CLAIMS = z.array(
  z.object({
    sequence: z.string(),
    fresh: z.boolean(),
    blocks: z.array(z.tuple([z.int(), z.string(), z.boolean()])),
    /** The node that continues the sender's block (sql/sequence-order.ts). Sent from protocol version 8 on. */
    recipient: z.int().optional(),
  }),
);
type Claims = z.infer<typeof CLAIMS>;

/**
 * The transactional logical message by which a transaction tells the other nodes who hands out which values of
 * sequences from here on. Signed like a schema statement, for this one transaction: anybody may emit a message, and
 * this one moves sequences of others.
 */
export class SequenceMessages {
  readonly #secret: string;

  constructor(secret: string) {
    this.#secret = secret;
  }

  /** `claims` is a JSON array, as PostgreSQL has answered it. */
  encode(gid: string, claims: string): string {
    return signed(this.#secret, 'sequences', JSON.stringify({ gid, claims: CLAIMS.parse(JSON.parse(claims)) }));
  }

  /** The statements that replay it; undefined when the content was not signed for this transaction. */
  replay(content: Buffer, gid: string, mayRefuse = false): string[] | undefined {
    const body = verified(this.#secret, 'sequences', content);
    if (body === undefined) return undefined;
    const message = JSON.parse(body) as { gid: string; claims: Claims };
    return message.gid === gid ? message.claims.flatMap((claim) => replayStatements(claim, mayRefuse)) : undefined;
  }
}

function replayStatements({ sequence, fresh, blocks, recipient }: Claims[number], mayRefuse: boolean): string[] {
  const [relation, rows] = [`${literal(sequence)}::pg_catalog.regclass`, literal(JSON.stringify(blocks))];
  return [
    ...(mayRefuse && !fresh ? [`SELECT multimaster.check_blocks(${relation}, ${rows})`] : []),
    ...(recipient === undefined ? [] : [`SELECT multimaster.receive_values(${relation}, ${recipient}, ${rows})`]),
    `SELECT multimaster.divide_values(${relation}, ${rows}, ${fresh})`,
  ];
}

/** What multimaster.claim_values() found in the sequences that a transaction has used. */
export interface SequenceClaims {
  /** For the other nodes, as JSON; undefined where there is nothing to tell. */
  readonly told: string | undefined;
  /** The name of a sequence that has returned values of another node. */
  readonly lost: string | undefined;
  /** The OIDs of those that need new values. */
  readonly due: readonly number[];
  /** Those that another transaction must claim, because this one's snapshot may be too old. `set`: by setval(). */
  readonly apart: readonly { readonly apart: number; readonly sequence: string; readonly set: boolean }[];
}

type Finding =
  | Claims[number]
  | { readonly lost: number; readonly sequence: string }
  | { readonly due: number }
  | SequenceClaims['apart'][number];

/** Undefined if the text is no result of multimaster.claim_values(). */
export function readClaims(answer: string | null): SequenceClaims | undefined {
  if (answer?.startsWith('[') !== true) return undefined;
  // An array that is not ASCII comes as one string: its UTF-8 in hexadecimal.
  const json = answer.startsWith('["') ? Buffer.from(answer.slice(2, -2), 'hex').toString() : answer;
  const findings = JSON.parse(json) as Finding[];
  const told = findings.filter((one) => 'blocks' in one);
  return {
    told: told.length === 0 ? undefined : JSON.stringify(told),
    lost: findings.find((one) => 'lost' in one)?.sequence,
    due: findings.flatMap((one) => ('lost' in one ? [one.lost] : 'due' in one ? [one.due] : [])),
    apart: findings.filter((one) => 'apart' in one),
  };
}
