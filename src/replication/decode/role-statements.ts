/**
 * Matches the keywords of role statements in the JSON of a DDL message. A word followed by an unescaped quote is
 * ignored: it ends a JSON key or a role name, and is never a keyword of the statement.
 */
const ROLE_KEYWORD = /(?<!\$)(?:role|user|group|grant|revoke|database|reassign)(?![\w"])/i;

/**
 * Whether the statement in a DDL message may change a role, a membership or a database's owner. False positives are
 * possible.
 */
export const mayChangeRoles = (message: Buffer): boolean => ROLE_KEYWORD.test(message.toString('latin1'));
