import type { DefElem } from '@pgsql/types';
import { parseBytes, tokensOf, type Token } from '../text/parser.ts';
import { charsetOf, lenient, readable, type LexicalSettings } from '../text/reading.ts';
import { unwrapAll } from '../text/tree.ts';

/** A CREATE ROLE or ALTER ROLE statement whose password has been removed. */
export interface WithoutPassword {
  /** The statement with PASSWORD NULL, which requires the same privileges as any other password. */
  readonly bytes: Uint8Array;
  /** The name of the role, or null if only the server can determine it. */
  readonly role: string | null;
}

const NO_PASSWORD = Buffer.from('PASSWORD NULL ');

/** Removes the password from a statement in a client's encoding. Returns undefined if it sets no role's password. */
export function withoutPassword(bytes: Uint8Array, settings: LexicalSettings): WithoutPassword | undefined {
  const text = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  const source = text.toString('latin1');
  if (!/password/i.test(source) || !/\b(?:role|user|group)\b/i.test(source)) return undefined;
  const statement = readRoleStatement(text, settings);
  if (statement === undefined) return undefined;
  const { options, tokens } = statement;
  const parts: Buffer[] = [];
  let from = 0;
  for (const [at, { defname, arg, location }] of options.entries()) {
    if (defname !== 'password' || arg === undefined) continue;
    // An option extends to the next option, or to the end of the statement.
    parts.push(text.subarray(from, location), NO_PASSWORD);
    from = options.at(at + 1)?.location ?? text.length;
  }
  if (parts.length === 0) return undefined;
  const role = plainName(source.slice(tokens[2].start, tokens[3].start));
  return { bytes: Buffer.concat([...parts, text.subarray(from)]), role };
}

/** Parses CREATE ROLE, ALTER ROLE or one of their synonyms. Returns undefined for any other statement. */
function readRoleStatement(
  text: Buffer,
  settings: LexicalSettings,
): { options: DefElem[]; tokens: Token[] } | undefined {
  const charset = charsetOf(settings);
  // standard_conforming_strings may have changed since the client prepared the statement.
  for (const standardStrings of [settings.standardStrings, !settings.standardStrings]) {
    const masked = readable(text, { ...settings, standardStrings });
    for (const attempt of [masked, lenient(masked)]) {
      const statement = parseBytes(attempt, charset)?.at(0);
      if (statement === undefined) continue;
      if (statement.name !== 'CreateRoleStmt' && statement.name !== 'AlterRoleStmt') return undefined;
      return { options: unwrapAll(statement.node.options, 'DefElem'), tokens: tokensOf(attempt, charset) };
    }
  }
  return undefined;
}

/** Returns the name that an identifier stands for, or null if that may depend on the session or on an encoding. */
function plainName(identifier: string): string | null {
  if (/^(?:current_role|current_user|session_user)\b/i.test(identifier)) return null;
  return /^"([\w .@-]+)"[ \n]*$/.exec(identifier)?.[1] ?? /^(\w+)[ \n]*$/.exec(identifier)?.[1].toLowerCase() ?? null;
}
