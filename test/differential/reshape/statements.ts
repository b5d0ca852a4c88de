import { split } from '../../../src/sql/text/split.ts';

/** A statement of a file. A `setting` changes the session, and so runs in the session of each node. */
export interface Statement {
  readonly sql: string;
  readonly isSetting: boolean;
}

const CHANGES = /^(create|alter|drop|grant|revoke|reassign|comment|refresh|insert|update|delete|merge|truncate)\b/i;
const SETTING = /^(?:set(?!\s+(?:local|transaction|constraints|session\s+characteristics)\b)|reset)\b/i;
/**
 * Temporary objects would exist in only one of the sessions. The other statements would reach beyond the test's
 * database, or could lock the tester out.
 */
const OMITTED =
  /\b(?:temp|temporary|pg_temp\w*|subscription|tablespace|alter\s+system|database|program|allow_system_table_mods)\b/i;

/** Returns the statements of a psql script that change something, without those of its transaction blocks. */
export function statementsOf(script: string): Statement[] {
  const text = Buffer.from(
    script
      .replace(/^copy [^;]*stdin[^]*?^\\\./gim, '')
      .replace(/\\g(?:set|exec)?\b.*/g, ';')
      .replace(/^\\c\b.*/gm, 'RESET SESSION AUTHORIZATION; RESET ALL;')
      .replace(/^\\.*/gm, ''),
  );
  const statements: Statement[] = [];
  let isInBlock = false;
  for (const { start, end } of split(text, 0, text.length)) {
    const sql = text.toString('utf8', start, end).trim();
    if (/^(?:begin|start)\b/i.test(sql)) isInBlock = true;
    else if (/^(?:commit|end|abort|rollback$|prepare\s+transaction)/i.test(sql)) isInBlock = false;
    else if (!isInBlock && !OMITTED.test(sql) && (CHANGES.test(sql) || SETTING.test(sql)))
      statements.push({ sql, isSetting: SETTING.test(sql) });
  }
  return statements;
}
