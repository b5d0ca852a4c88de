import { Needle } from '../runtime/needle.ts';

const LOWER_CASE = new Needle('setval');
const UPPER_CASE = new Needle('SETVAL');

/** The functions setval(regclass, bigint) and setval(regclass, bigint, boolean), by oid. */
export const SETVAL_OIDS: ReadonlySet<number> = new Set([1576, 1765]);

/**
 * Whether a text may put a sequence somewhere. What is not found here, as in a function's body, is taken for that all
 * the same where the sequence went backwards; see catalog/sql/sequence-blocks.ts.
 */
export function mentionsSetval(bytes: Buffer, start: number, end: number): boolean {
  return LOWER_CASE.find(bytes, start, end) >= 0 || UPPER_CASE.find(bytes, start, end) >= 0;
}
