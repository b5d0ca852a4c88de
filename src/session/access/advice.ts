import { namedDatabases } from '../../config/databases.ts';
import { encryptsSessions, type Config } from '../../config/schema.ts';
import { describeMethod, locationOf } from './auth-methods.ts';
import { examineRules } from './examine.ts';
import type { Finding, ClientOrigins } from './examine.ts';
import { networksOf } from './networks.ts';
import type { Applicant, HbaRule } from './rules.ts';
import { BrokenRules, readFacts, readRules } from './server-rules.ts';
import type { Queries, ServerRules } from './server-rules.ts';
import type { Unlisted } from './verdict.ts';

/** A problem in pg_hba.conf (`found`) and its fix (`cure`), worded for an administrator. */
export interface Advice {
  /**
   * `failed` prevents the proxy from starting. Either pg_hba.conf has an error, or all clients of some line would be
   * refused, because PostgreSQL asks the proxy's connection for weaker authentication than that line requires.
   */
  readonly status: 'warning' | 'failed';
  readonly found: string;
  readonly cure: string;
}

const RELOAD = 'then SELECT pg_reload_conf();';
/** A placeholder for roles that are created later. No real role is expected to have this name. */
const FUTURE_ROLE = 'any other role';

type Settings = Pick<Config, 'databases' | 'listen' | 'postgres'>;

/** Reports the lines of pg_hba.conf that the proxy cannot enforce as PostgreSQL would for a direct connection. */
export async function adviseOnRules(connection: Queries, config: Settings, unlisted: Unlisted): Promise<Advice[]> {
  let server: ServerRules;
  try {
    server = await readRules(connection);
  } catch (error) {
    if (!(error instanceof BrokenRules)) throw error;
    return [failed(`${error.message}: ${error.detail}`, `Correct it, ${RELOAD}`)];
  }
  const { rules, proxyAddress, isNewer } = server;
  const networks = networksOf(server);
  const findings = examineRules({
    rules,
    applicants: await readApplicants(connection, config, rules),
    proxy: {
      address: config.postgres.sessionHost ?? proxyAddress ?? undefined,
      encrypted: encryptsSessions(config),
      networks,
    },
    clientOrigins: clientOriginsOf(config, networks),
    offersTls: config.listen.tls !== undefined,
    ownRole: config.postgres.user,
  });
  return [
    ...findings.filter((finding) => !isOwnLine(finding, config)).map((finding) => adviceOn(finding, config)),
    ...(unlisted === 'password' ? adviseOnUnlisted(rules) : []),
    ...(isNewer ? [warning('has been changed and not loaded yet', 'SELECT pg_reload_conf();')] : []),
  ];
}

/**
 * Whether the finding concerns only the proxy's own role, as with `local all postgres peer`. Such a line is meant to
 * keep clients from logging in as that role, so it is not reported.
 */
const isOwnLine = ({ problem, users }: Finding, { postgres }: Settings): boolean =>
  problem === 'less' && users.every((user) => user === postgres.user);

async function readApplicants(connection: Queries, config: Settings, rules: readonly HbaRule[]): Promise<Applicant[]> {
  const rows = await connection.query('SELECT rolname FROM pg_catalog.pg_authid WHERE rolcanlogin ORDER BY rolname');
  const users = [...rows.map(([name]) => name ?? ''), FUTURE_ROLE];
  const whom = users.flatMap((user) => namedDatabases(config).map((database) => ({ user, database, physical: false })));
  return await Promise.all(whom.map(async (who) => (await readFacts(connection, who, rules)).applicant));
}

/**
 * Returns where clients can connect from. A proxy that listens on a loopback address has only loopback clients, unless
 * a load balancer reports their addresses.
 */
function clientOriginsOf({ listen }: Settings, networks: ReturnType<typeof networksOf>): ClientOrigins {
  const loopback = { localhost: ['127.0.0.1', '::1'], '127.0.0.1': ['127.0.0.1'], '::1': ['::1'] }[listen.host];
  if (loopback === undefined || listen.proxyProtocolFrom !== undefined) return 'anywhere';
  const modes = listen.tls === undefined ? [false] : [false, true];
  return loopback.flatMap((address) => modes.map((encrypted) => ({ address, encrypted, networks })));
}

function adviceOn({ problem, own, applied, users, isForAll }: Finding, { postgres }: Settings): Advice {
  const whom = users.length > 5 ? `${users.slice(0, 5).join(', ')} and ${users.length - 5} more` : users.join(', ');
  const asks = `${locationOf(own)} asks clients for ${describeMethod(own)}`;
  switch (problem) {
    case 'unjudgeable':
      return warning(
        `${asks}, which does not pass through a proxy: they are refused (${whom})`,
        UNSUPPORTED_METHOD_FIX,
      );
    case 'no-way': {
      const found =
        `${locationOf(own)} admits clients, but ` +
        `${applied === undefined ? 'no line admits' : `${locationOf(applied)} rejects`} the proxy's connection for ` +
        `them: they are refused (${whom})`;
      return warning(found, `Add a line for connections from this proxy, ${RELOAD}`);
    }
    case 'less': {
      const line = applied === undefined ? 'another line' : locationOf(applied);
      const found =
        `${asks}, and ${line}, which PostgreSQL applies to the proxy's connection for them, ` +
        `for ${applied === undefined ? 'less' : describeMethod(applied)}: they are refused (${whom})`;
      const cure =
        `Let ${line} ask for ${own.method}, ${RELOAD}\n` +
        `The proxy's own role (${postgres.user}) needs postgres.password or postgres.password_file then, ` +
        'or a separate line above.';
      return isForAll ? failed(found, cure) : warning(found, cure);
    }
  }
}

const UNSUPPORTED_METHOD_FIX = 'Let the line ask for scram-sha-256, or let those clients connect to PostgreSQL itself.';

/**
 * Warns that the proxy admits clients that match no line of pg_hba.conf. The warning is omitted if some line covers all
 * addresses.
 */
function adviseOnUnlisted(rules: readonly HbaRule[]): Advice[] {
  if (rules.some(({ type, address }) => type === 'host' && address === 'all')) return [];
  const found =
    'clients without a matching line are admitted with the password that PostgreSQL requests from the proxy';
  const cure =
    'Add a line for each network that clients come from, such as\n  host  all  all  10.0.0.0/8  scram-sha-256\n' +
    `${RELOAD} Set session.unlisted_clients to refuse when all have one.`;
  return [warning(found, cure)];
}

const warning = (found: string, cure: string): Advice => ({ status: 'warning', found, cure });
const failed = (found: string, cure: string): Advice => ({ status: 'failed', found, cure });
