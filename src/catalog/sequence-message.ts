import { z } from 'zod';
import { literal } from '../runtime/sql-text.ts';
import { signed, verified } from './signature.ts';

/**
 * What multimaster.claim_values() and multimaster.extend_values() say that the other nodes must know
 * (sql/sequence-blocks.ts): by node, the values it holds.
 */
const CLAIMS = z.array(
  z.object({
    sequence: z.string(),
    fresh: z.boolean(),
    blocks: z.array(z.tuple([z.int(), z.string(), z.boolean()])),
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
  replay(content: Buffer, gid: string): string[] | undefined {
    const body = verified(this.#secret, 'sequences', content);
    if (body === undefined) return undefined;
    const message = JSON.parse(body) as { gid: string; claims: Claims };
    return message.gid === gid ? message.claims.map(replayStatement) : undefined;
  }
}

function replayStatement({ sequence, fresh, blocks }: Claims[number]): string {
  return `SELECT multimaster.divide_values(${literal(sequence)}::pg_catalog.regclass, ${literal(JSON.stringify(blocks))}, ${fresh})`;
}
