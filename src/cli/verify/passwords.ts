import { randomUUID } from 'node:crypto';
import type { PasswordWarning } from './report.ts';
import type { Snapshot } from './snapshot.ts';
import { byNode } from './node-reader.ts';

export const PASSWORD_FIX =
  "pgbouncer's auth_query needs one verifier for each role: when all proxies are upgraded, set the role's current " +
  'password again through any proxy, with "\\password ROLE" in psql; skip the role of the proxies if their ' +
  'passwords differ';

/** Finds the roles whose password verifiers differ. The verifiers are shown as numbers, equal for nodes that agree. */
export async function comparePasswords(snapshots: readonly Snapshot[]): Promise<PasswordWarning[]> {
  const key = randomUUID();
  const servers = await Promise.all(
    snapshots.map(async ({ ask }) => {
      const rows = await ask('passwords', key);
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
