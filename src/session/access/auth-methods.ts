import type { HbaRule } from './rules.ts';

/** The kinds of authentication exchange that work through a proxy, from the weakest to the strongest. */
export type Proof = 'nothing' | 'password' | 'md5' | 'sasl';

const ORDER: readonly Proof[] = ['nothing', 'password', 'md5', 'sasl'];

export const isWeaker = (shown: Proof, asked: Proof): boolean => ORDER.indexOf(shown) < ORDER.indexOf(asked);

/** The authentication methods that check the password which PostgreSQL stores for the role. */
const PASSWORD_METHODS: ReadonlyMap<string, Proof> = new Map([
  ['password', 'password'],
  ['md5', 'md5'],
  ['scram-sha-256', 'sasl'],
]);

/** The authentication methods in which an external service checks the client's credentials. */
const EXTERNAL_METHODS: ReadonlyMap<string, Proof> = new Map([
  ...(['ldap', 'radius', 'pam', 'bsd'] as const).map((method): [string, Proof] => [method, 'password']),
  ['oauth', 'sasl'],
]);

/**
 * Returns the authentication exchange that a rule requires. Undefined if the rule needs something that cannot pass
 * through a proxy, such as a client certificate, a Kerberos ticket or the operating system's user name.
 */
export function proofFor({ method, options }: HbaRule): Proof | undefined {
  if (options.some((option) => option.startsWith('clientcert='))) return undefined;
  return method === 'trust' ? 'nothing' : (PASSWORD_METHODS.get(method) ?? EXTERNAL_METHODS.get(method));
}

/**
 * Whether the pg_hba.conf rule `applied` is at least as strict as the rule `own`. `own` would apply if the client
 * connected directly. PostgreSQL enforces `applied` instead, because the connection comes from the proxy.
 */
export function isStrictEnough(applied: HbaRule, own: HbaRule): boolean {
  const proof = proofFor(own);
  if (proof === undefined) return false;
  if (proof === 'nothing') return true;
  if (EXTERNAL_METHODS.has(own.method)) return applied.method === own.method && sameOptions(applied, own);
  const asked = PASSWORD_METHODS.get(applied.method);
  // Accept an `applied` rule with md5 even if `own` requires scram-sha-256. Under md5, PostgreSQL still uses SCRAM if
  // the role's password is stored in that format. `Authentication` checks later which exchange has really taken place.
  return asked !== undefined && !isWeaker(asked, proof === 'sasl' ? 'md5' : proof);
}

const sameOptions = (a: HbaRule, b: HbaRule): boolean =>
  a.options.length === b.options.length && a.options.every((option) => b.options.includes(option));

/** Formats a rule's location for messages. */
export const locationOf = ({ file, line }: HbaRule): string => `line ${line} of ${file}`;

/** Formats a rule's method and its `clientcert` option for messages. */
export const describeMethod = ({ method, options }: HbaRule): string =>
  [method, ...options.filter((option) => option.startsWith('clientcert=') && method !== 'cert')].join(' with ');
