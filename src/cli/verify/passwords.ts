import { randomUUID } from 'node:crypto';
import type { PasswordWarning } from './report.ts';
import type { Snapshot } from './snapshot.ts';
import { byNode } from './tables.ts';

export const PASSWORD_FIX =
  "pgbouncer's auth_query needs one verifier for each role: when all proxies are upgraded, set the role's current " +
  'password again through any proxy, with "\\password ROLE" in psql; skip the role of the proxies if their ' +
  'passwords differ';

/** Hashes each verifier with a random key, because an MD5 verifier is enough to log in and must stay on its server. */
const DIGESTS = `
SELECT quote_ident(rolname) AS role,
  encode(sha256(convert_to($1::text || rolpassword, getdatabaseencoding())), 'hex') AS digest
FROM pg_authid WHERE rolpassword IS NOT NULL`;

/** Finds the roles whose password verifiers differ. The verifiers are shown as numbers, equal for nodes that agree. */
export async function comparePasswords(snapshots: readonly Snapshot[]): Promise<PasswordWarning[]> {
  const key = randomUUID();
  const servers = await Promise.all(
    snapshots.map(async ({ client }) => {
      const { rows } = await client.query<{ role: string; digest: string }>(DIGESTS, [key]);
      return new Map(rows.map(({ role, digest }) => [role, digest]));
    }),
  );
  const roles = [...new Set(servers.flatMap((server) => [...server.keys()]))].sort();
  return roles.flatMap((role): PasswordWarning[] => {
    const digests = servers.map((server) => server.get(role));
    if (new Set(digests).size === 1) return [];
    const distinct = [...new Set(digests)].filter((digest) => digest !== undefined);
    const nodes = byNode(snapshots, (_, index) => {
      const digest = digests[index];
      return digest === undefined ? 'no password' : `verifier ${distinct.indexOf(digest) + 1}`;
    });
    return [{ kind: 'password', object: `role ${role}`, nodes }];
  });
}
