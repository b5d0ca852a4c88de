import { PgError } from '../../runtime/errors.ts';
import { isStrictEnough, describeMethod, locationOf, proofFor } from './auth-methods.ts';
import type { Proof } from './auth-methods.ts';
import { firstRule } from './rules.ts';
import type { Applicant, HbaRule, Origin } from './rules.ts';

export type AccessVerdict =
  /** An admitted client must still authenticate to PostgreSQL, with `proof` or a stronger method. */
  { readonly type: 'admitted'; readonly proof: Proof } | { readonly type: 'refused'; readonly error: PgError };

/** How to treat clients that match no line of pg_hba.conf; see `session.unlisted_clients`. */
export type Unlisted = 'refuse' | 'password';

export interface Parties {
  readonly applicant: Applicant;
  /** Where the client connects from, as PostgreSQL would see it on a direct connection. */
  readonly client: Origin;
  /** Where the proxy connects from, when it opens this client's connection to PostgreSQL. */
  readonly proxy: Origin;
}

/**
 * Checks a client against pg_hba.conf. PostgreSQL sees only the proxy's connection, so it applies the rule that matches
 * the proxy, not the rule that matches the client. The client is therefore admitted only if the proxy's rule is at
 * least as strict as the client's.
 */
export function checkClient(rules: readonly HbaRule[], parties: Parties, unlisted: Unlisted): AccessVerdict {
  const { applicant, client, proxy } = parties;
  const own = firstRule(rules, applicant, client);
  const applied = firstRule(rules, applicant, proxy);
  if (own === undefined && unlisted === 'password' && applied !== undefined) {
    const proof = proofFor(applied);
    if (proof !== undefined && proof !== 'nothing') return { type: 'admitted', proof };
  }
  if (own === undefined || own.method === 'reject') return refused(rejection(applicant, client, own !== undefined));
  if (proofFor(own) === undefined) return refused(unsupportedMethod(own));
  if (applied === undefined || applied.method === 'reject')
    return refused(proxyRejected(applicant, proxy, own, applied));
  if (!isStrictEnough(applied, own)) return refused(weakerMethod(own, applied));
  return { type: 'admitted', proof: proofFor(own) ?? 'sasl' };
}

const refused = (error: PgError): AccessVerdict => ({ type: 'refused', error });

function invalidAuthorization(message: string, more: { detail?: string; hint?: string } = {}): PgError {
  return new PgError('28000', message, { severity: 'FATAL', ...more });
}

/** Builds the error that PostgreSQL itself would send to a rejected client (ClientAuthentication in auth.c). */
function rejection(applicant: Applicant, { address, encrypted }: Origin, explicit: boolean): PgError {
  const { user, database, physical } = applicant;
  const who = [`host "${address ?? '[local]'}"`, `user "${user}"`, ...(physical ? [] : [`database "${database}"`])];
  const from = `${who.join(', ')}, ${encrypted ? 'SSL encryption' : 'no encryption'}`;
  const kind = physical ? 'replication connection' : 'connection';
  if (explicit) return invalidAuthorization(`pg_hba.conf rejects ${kind} for ${from}`);
  return invalidAuthorization(`no pg_hba.conf entry for ${physical ? 'replication connection from ' : ''}${from}`);
}

const unsupportedMethod = (own: HbaRule): PgError =>
  invalidAuthorization(`${describeMethod(own)} authentication does not work through pg-multimaster`, {
    detail: `${capital(locationOf(own))} requires it for this client.`,
    hint: 'Connect to the PostgreSQL server itself, or let that line ask for scram-sha-256.',
  });

const weakerMethod = (own: HbaRule, applied: HbaRule): PgError =>
  invalidAuthorization('PostgreSQL would request weaker authentication than required through pg-multimaster', {
    detail:
      `${capital(locationOf(own))} asks the client for ${describeMethod(own)}, and ${locationOf(applied)}, ` +
      `which PostgreSQL applies to the proxy's connection, for ${describeMethod(applied)}.`,
    hint: 'Connect as another role, or use the same method in both lines.',
  });

function proxyRejected({ user, database }: Applicant, { address }: Origin, own: HbaRule, applied?: HbaRule): PgError {
  const from = address === undefined ? 'its Unix-domain socket' : `host "${address}"`;
  const found = applied === undefined ? 'has no entry for' : `rejects, by ${locationOf(applied)},`;
  return invalidAuthorization(
    `pg_hba.conf ${found} the connection of pg-multimaster for user "${user}", database "${database}"`,
    {
      detail: `${capital(locationOf(own))} admits the client, but PostgreSQL sees its proxy at ${from}.`,
      hint: 'Add an entry for the proxy with the same method.',
    },
  );
}

const capital = (text: string): string => `${text[0].toUpperCase()}${text.slice(1)}`;
