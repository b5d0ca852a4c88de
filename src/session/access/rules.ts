import { isWithin } from './addresses.ts';
import type { Network } from './addresses.ts';

/**
 * One line of pg_hba.conf, as the view pg_hba_file_rules has it: files that it includes are read, and quotes are gone.
 */
export interface HbaRule {
  /** Without its folder. */
  readonly file: string;
  readonly line: number;
  readonly type: 'local' | 'host' | 'hostssl' | 'hostnossl' | 'hostgssenc' | 'hostnogssenc';
  readonly databases: readonly string[];
  readonly users: readonly string[];
  /** An address, `all`, `samehost`, `samenet` or a host name; null for `local`. */
  readonly address: string | null;
  /** Null where the address is none. */
  readonly netmask: string | null;
  readonly method: string;
  readonly options: readonly string[];
}

/** Where a connection comes from, as its server sees it. */
export interface Origin {
  /** Undefined for a Unix-domain socket. */
  readonly address: string | undefined;
  readonly encrypted: boolean;
  /** The name that the address has, and that leads back to it. */
  readonly hostName?: string | undefined;
  /** The server's own addresses. */
  readonly networks: readonly Network[];
}

/** For whom it is, with what only the server can tell of them. */
export interface Applicant {
  readonly user: string;
  readonly database: string;
  /** A walsender without a database (replication=true). */
  readonly physical: boolean;
  /** The role and all that it is a member of; empty where there is no such role. */
  readonly roles: ReadonlySet<string>;
  /** The entries of pg_hba.conf that are regular expressions and match. */
  readonly databasePatterns: ReadonlySet<string>;
  readonly userPatterns: ReadonlySet<string>;
}

/** The rule that PostgreSQL applies: the first that fits (check_hba in its hba.c). */
export function firstRule(rules: readonly HbaRule[], applicant: Applicant, origin: Origin): HbaRule | undefined {
  return rules.find((rule) => fitsOrigin(rule, origin) && fitsApplicant(rule, applicant));
}

export const fitsApplicant = (rule: HbaRule, applicant: Applicant): boolean =>
  rule.databases.some((entry) => fitsDatabase(entry, applicant)) &&
  rule.users.some((entry) => fitsUser(entry, applicant));

function fitsDatabase(entry: string, { user, database, physical, roles, databasePatterns }: Applicant): boolean {
  if (physical) return entry === 'replication';
  switch (entry) {
    case 'all':
      return true;
    case 'sameuser':
      return user === database;
    case 'samerole':
    case 'samegroup':
      return roles.has(database);
    case 'replication':
      return false;
    default:
      return entry === database || databasePatterns.has(entry);
  }
}

function fitsUser(entry: string, { user, roles, userPatterns }: Applicant): boolean {
  if (entry.startsWith('+')) return roles.has(entry.slice(1));
  return entry === 'all' || entry === user || userPatterns.has(entry);
}

function fitsOrigin(rule: HbaRule, origin: Origin): boolean {
  if (rule.type === 'local' || origin.address === undefined)
    return rule.type === 'local' && origin.address === undefined;
  // GSSAPI encryption is declined.
  if (rule.type === 'hostgssenc') return false;
  if (rule.type === (origin.encrypted ? 'hostnossl' : 'hostssl')) return false;
  return fitsAddress(rule, origin.address, origin);
}

function fitsAddress({ address, netmask }: HbaRule, from: string, { hostName, networks }: Origin): boolean {
  if (address === null) return false;
  if (netmask !== null) return isWithin(from, { address, netmask });
  switch (address) {
    case 'all':
      return true;
    case 'samehost':
      return networks.some((own) => own.address === from);
    case 'samenet':
      return networks.some((own) => isWithin(from, own));
    default:
      return hostName !== undefined && fitsName(address.toLowerCase(), hostName.toLowerCase());
  }
}

const fitsName = (pattern: string, name: string): boolean =>
  pattern.startsWith('.') ? name.endsWith(pattern) : name === pattern;

/** Whether a rule names hosts, so that a client's name must be looked up. */
export const namesHosts = ({ address, netmask }: HbaRule): boolean =>
  address !== null && netmask === null && !['all', 'samehost', 'samenet'].includes(address);
