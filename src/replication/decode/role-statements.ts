/** In JSON, a bare quote ends a key or the name of a role, and never follows a keyword of the statement. */
const ROLE_KEYWORD = /(?<!\$)(?:role|user|group|grant|revoke|database|reassign)(?![\w"])/i;

/** False only if the statement of a DDL message changes no role, no membership and no owner of a database. */
export const mayChangeRoles = (message: Buffer): boolean => ROLE_KEYWORD.test(message.toString('latin1'));
