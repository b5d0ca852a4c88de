import { ALL, isInAccessList } from '../../config/access-lists.ts';
import type { AccessRule } from '../../config/schema.ts';
import type { PgError } from '../../runtime/errors.ts';
import { parseNetwork } from '../../runtime/networks.ts';
import { fatal } from '../frontend/startup.ts';
import { plainAddress } from './addresses.ts';
import type { Caller } from './caller.ts';

export type OwnVerdict =
  | { readonly type: 'allowed'; readonly maxConnections: number | undefined }
  | { readonly type: 'refused'; readonly error: PgError };

/** Checks a client against the `access` setting. A client that is allowed here must still pass pg_hba.conf. */
export function checkAccessRules(rules: readonly AccessRule[] | undefined, caller: Caller): OwnVerdict {
  if (rules === undefined) return { type: 'allowed', maxConnections: undefined };
  const address = plainAddress(caller.address ?? '[local]');
  const refused = (detail: string): OwnVerdict => {
    const who = `host "${address}", user "${caller.user}"${caller.physical ? '' : `, database "${caller.database}"`}`;
    return { type: 'refused', error: fatal('28000', `pg-multimaster rejects connection for ${who}`, { detail }) };
  };
  const index = rules.findIndex((rule) => matches(rule, caller, address));
  if (index < 0) return refused('No rule of the setting "access" matches this client.');
  const objection = refusalReason(rules[index], caller);
  if (objection !== undefined) return refused(`Rule access[${index}] ${objection}.`);
  return { type: 'allowed', maxConnections: rules[index].maxConnectionsPerUser };
}

function matches({ addresses, users, databases }: AccessRule, caller: Caller, address: string): boolean {
  const contains = (network: string): boolean =>
    network === ALL ? caller.address !== undefined : parseNetwork(network)?.contains(address) === true;
  if (addresses?.some(contains) === false) return false;
  if (users !== undefined && !isInAccessList(caller.user, users)) return false;
  // A rule that lists databases never matches physical replication, which reads all databases.
  return databases === undefined || (!caller.physical && isInAccessList(caller.database, databases));
}

function refusalReason({ action }: AccessRule, { encrypted, certifiedName, user }: Caller): string | undefined {
  switch (action) {
    case 'allow':
      return undefined;
    case 'reject':
      return 'rejects this client';
    case 'require-tls':
      return encrypted ? undefined : 'requires TLS';
    case 'require-certificate':
      if (certifiedName === undefined) return 'requires a valid certificate from an authority in listen.tls.ca_file';
      return certifiedName === user ? undefined : `requires a certificate for "${user}", not for "${certifiedName}"`;
  }
}
