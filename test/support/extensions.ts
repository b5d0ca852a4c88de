/** Returns the statements that install the extensions that many users' databases have. */
export const createExtensions = (schema = 'public'): string =>
  ['pg_trgm', 'hstore', 'citext', 'pgcrypto'].map((name) => `CREATE EXTENSION ${name} SCHEMA ${schema}`).join('; ');
