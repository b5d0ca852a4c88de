import { plainLiteral } from '../runtime/sql-text.ts';
import { scan } from './text/parser.ts';

/** A part of a schema statement whose value depends on the session that runs it. */
export interface SessionValue {
  readonly start: number;
  readonly end: number;
  /** An SQL expression for the client's session to evaluate. Its result replaces this part for the other nodes. */
  readonly expression: string;
}

const MAY_HAVE = /\bfrom\s+current\b|\bvalid\s+until\b/i;
const RELATIVE_TIME = /\b(now|today|tomorrow|yesterday)\b/i;

/**
 * Finds relative times such as `VALID UNTIL 'tomorrow'`, and `SET … FROM CURRENT`. Settings in `sent` are skipped,
 * because the other nodes receive them with the statement.
 */
export function sessionValues(statement: string, sent: readonly string[]): SessionValue[] {
  if (!MAY_HAVE.test(statement)) return [];
  const tokens = scan(statement);
  const word = (at: number): string | undefined => tokens.at(at)?.text.toLowerCase();
  return tokens.flatMap(({ start, end, text }, at) => {
    if (word(at - 2) === 'valid' && word(at - 1) === 'until' && RELATIVE_TIME.test(text))
      return [{ start, end, expression: `pg_catalog.quote_literal(${text}::pg_catalog.timestamptz)` }];
    if (word(at) !== 'from' || word(at + 1) !== 'current') return [];
    let first = at - 1;
    while (word(first - 1) === '.') first -= 2;
    const name = tokens
      .slice(first, at)
      .map((part) => part.text.replaceAll('"', '').toLowerCase())
      .join('');
    if (word(first - 1) !== 'set' || sent.some((one) => one.toLowerCase() === name)) return [];
    const expression = `pg_catalog.format('TO %L', pg_catalog.current_setting(${plainLiteral(name)}))`;
    return [{ start, end: tokens[at + 1].end, expression }];
  });
}
