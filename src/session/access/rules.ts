import { isWithin } from './addresses.ts';
import type { Network } from './addresses.ts';

/**
 * One line of pg_hba.conf as pg_hba_file_rules shows it, with included files expanded. A database, user or host name
 * that is quoted in the file is enclosed in quotes here too, so that it equals no keyword; see `nameIn`.
 */
export interface HbaRule {
  /** The file's name, without its directory. */
  readonly file: string;
  readonly line: number;
  readonly type: 'local' | 'host' | 'hostssl' | 'hostnossl' | 'hostgssenc' | 'hostnogssenc';
  readonly databases: readonly string[];
  readonly users: readonly string[];
  /** An address, `all`, `samehost`, `samenet` or a host name; null for `local`. */
  readonly address: string | null;
  /** Null unless `address` is an IP address. */
  readonly netmask: string | null;
  readonly method: string;
  readonly options: readonly string[];
}

/** Returns an entry of a rule without its enclosing quotes. */
export const nameIn = (entry: string): string => (entry.startsWith('"') ? entry.slice(1, -1) : entry);

/** Where a connection comes from, as its server sees it. */
export interface Origin {
  /** The source IP address, or undefined for a Unix-domain socket. */
  readonly address: string | undefined;
  readonly encrypted: boolean;
  /** The host name of `address`, confirmed by a forward lookup. */
  readonly hostName?: string | undefined;
  /** The server's own addresses. */
  readonly networks: readonly Network[];
}

/** The role and database that a client requests, and the catalog data needed to match them against pg_hba.conf. */
export interface Applicant {
  readonly user: string;
  readonly database: string;
  /** Whether this is a physical replication connection (replication=true), which has no database. */
  readonly physical: boolean;
  /** The role itself and every role of which it is a member. Empty if the role does not exist. */
  readonly roles: ReadonlySet<string>;
  /** The regular expressions in pg_hba.conf that match the database's name. */
  readonly databasePatterns: ReadonlySet<string>;
  readonly userPatterns: ReadonlySet<string>;
}

/** Returns the first matching rule, which is the one that PostgreSQL applies (check_hba in hba.c). */
export function firstRule(rules: readonly HbaRule[], applicant: Applicant, origin: Origin): HbaRule | undefined {
  return rules.find((rule) => matchesOrigin(rule, origin) && matchesApplicant(rule, applicant));
}

export const matchesApplicant = (rule: HbaRule, applicant: Applicant): boolean =>
  rule.databases.some((entry) => matchesDatabase(entry, applicant)) &&
  rule.users.some((entry) => matchesUser(entry, applicant));

function matchesDatabase(entry: string, { user, database, physical, roles, databasePatterns }: Applicant): boolean {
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
      return nameIn(entry) === database || databasePatterns.has(nameIn(entry));
  }
}

function matchesUser(entry: string, { user, roles, userPatterns }: Applicant): boolean {
  if (entry.startsWith('+')) return roles.has(entry.slice(1));
  return entry === 'all' || nameIn(entry) === user || userPatterns.has(nameIn(entry));
}

function matchesOrigin(rule: HbaRule, origin: Origin): boolean {
  if (rule.type === 'local' || origin.address === undefined)
    return rule.type === 'local' && origin.address === undefined;
  // The proxy declines GSSAPI encryption, so such a line never matches.
  if (rule.type === 'hostgssenc') return false;
  if (rule.type === (origin.encrypted ? 'hostnossl' : 'hostssl')) return false;
  return matchesAddress(rule, origin.address, origin);
}

function matchesAddress({ address, netmask }: HbaRule, from: string, { hostName, networks }: Origin): boolean {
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
      return hostName !== undefined && matchesHostName(nameIn(address).toLowerCase(), hostName.toLowerCase());
  }
}

const matchesHostName = (pattern: string, name: string): boolean =>
  pattern.startsWith('.') ? name.endsWith(pattern) : name === pattern;

/** Whether a rule has a host name, so that matching it needs a DNS lookup of the client's address. */
export const namesHosts = ({ address, netmask }: HbaRule): boolean =>
  address !== null && netmask === null && !['all', 'samehost', 'samenet'].includes(address);
