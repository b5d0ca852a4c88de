import { CATALOGS } from '../../sql/catalog-writes.ts';

/**
 * Matches the keywords of role statements in the JSON of a DDL message. A word followed by an unescaped quote is
 * ignored: it ends a JSON key or a role name, and is never a keyword of the statement.
 */
const ROLE_KEYWORD = /(?<!\$)(?:role|user|group|grant|revoke|database|reassign)(?![\w"])/i;

/**
 * Matches the statements besides GRANT and REVOKE that can change a relation without locking it: DROP OWNED, an
 * extension's script, and a direct write to a catalog, whose name may have Unicode escapes.
 */
const TAKES_NO_LOCK = new RegExp(String.raw`(?:owned|extension|${CATALOGS.join('|')})(?!\w)|u&`, 'i');

/**
 * Whether the statement in a DDL message may change a role, a membership, a database's owner, or a relation that it
 * does not lock. False positives are possible.
 */
export function mayChangeRoles(message: Buffer): boolean {
  const text = message.toString('latin1');
  return ROLE_KEYWORD.test(text) || TAKES_NO_LOCK.test(text);
}
