import type { StatementKind } from './kinds.ts';

/**
 * The number of bytes to search at the start of a statement. Only a WITH clause can push the table name further back.
 */
const SEARCHED_BYTES = 4096;
const MAX_TARGETS = 8;

const PART = String.raw`(?:"(?:[^"]|"")+"|[a-z_\u0080-\uffff][\w$\u0080-\uffff]*)`;
const BEFORE = [
  String.raw`\b(?:insert|merge)\s+into\s+`,
  String.raw`^\s*copy\s+`,
  String.raw`\bnextval\s*\(\s*(?:pg_get_serial_sequence\s*\(\s*)?'`,
];
const TARGET = new RegExp(String.raw`(?:${BEFORE.join('|')})(${PART}(?:\.${PART}){0,2})`, 'gi');

export const NO_TARGETS: readonly string[] = [];

/**
 * Returns the names, as written, of the tables that a text inserts into and the sequences that it passes to nextval().
 * A regular expression suffices, because a missed or wrong name affects only the order of sequence values.
 */
export function sequenceTargets(kind: StatementKind, bytes: Buffer, start: number, end: number): readonly string[] {
  if (kind.type !== 'write' && kind.type !== 'locking') return NO_TARGETS;
  const text = bytes.toString('utf8', start, Math.min(end, start + SEARCHED_BYTES));
  const targets: string[] = [];
  TARGET.lastIndex = 0;
  for (let found; targets.length < MAX_TARGETS && (found = TARGET.exec(text)) !== null;)
    if (!targets.includes(found[1])) targets.push(found[1]);
  return targets;
}
