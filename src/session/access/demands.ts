import type { HbaRule } from './rules.ts';

/** What a client has to show before PostgreSQL lets it in, from nothing to the most that passes through a proxy. */
export type Proof = 'nothing' | 'password' | 'md5' | 'sasl';

const ORDER: readonly Proof[] = ['nothing', 'password', 'md5', 'sasl'];

export const isLess = (shown: Proof, asked: Proof): boolean => ORDER.indexOf(shown) < ORDER.indexOf(asked);

/** Methods that ask for the role's own password. */
const OWN_PASSWORD: ReadonlyMap<string, Proof> = new Map([
  ['password', 'password'],
  ['md5', 'md5'],
  ['scram-sha-256', 'sasl'],
]);

/** Methods by which PostgreSQL asks somebody else about what the client sends. */
const FOREIGN_PASSWORD: ReadonlyMap<string, Proof> = new Map([
  ...(['ldap', 'radius', 'pam', 'bsd'] as const).map((method): [string, Proof] => [method, 'password']),
  ['oauth', 'sasl'],
]);

/**
 * Undefined where nothing that passes through a proxy would do: a certificate, a ticket, a user of the operating
 * system.
 */
export function proofFor({ method, options }: HbaRule): Proof | undefined {
  if (options.some((option) => option.startsWith('clientcert='))) return undefined;
  return method === 'trust' ? 'nothing' : (OWN_PASSWORD.get(method) ?? FOREIGN_PASSWORD.get(method));
}

/**
 * Whether `applied`, the rule that PostgreSQL applies to the proxy's connection, asks for no less than `own`, the
 * client's. What it asks for more, the client has to show.
 */
export function asksEnough(applied: HbaRule, own: HbaRule): boolean {
  const proof = proofFor(own);
  if (proof === undefined) return false;
  if (proof === 'nothing') return true;
  if (FOREIGN_PASSWORD.has(own.method)) return applied.method === own.method && sameOptions(applied, own);
  const asked = OWN_PASSWORD.get(applied.method);
  // By md5 PostgreSQL asks for SCRAM where the role's password is stored so. What it has asked for is looked at again
  // when it lets the client in.
  return asked !== undefined && !isLess(asked, proof === 'sasl' ? 'md5' : proof);
}

const sameOptions = (a: HbaRule, b: HbaRule): boolean =>
  a.options.length === b.options.length && a.options.every((option) => b.options.includes(option));

/** As an operator looks for it. */
export const placeOf = ({ file, line }: HbaRule): string => `line ${line} of ${file}`;

/** What a rule asks for, in the words of pg_hba.conf. */
export const demandOf = ({ method, options }: HbaRule): string =>
  [method, ...options.filter((option) => option.startsWith('clientcert=') && method !== 'cert')].join(' with ');
