import { CRON_JOBS } from '../../catalog/sql/constants.ts';
import { fragment } from '../../catalog/sql/library.ts';
import type { Config } from '../../config/schema.ts';
import { plainLiteral } from '../../runtime/sql-text.ts';

const LOCAL = '^(/|127[.][0-9.]+$|::1$|localhost$)';
const isLocal = (host: string): boolean => new RegExp(LOCAL).test(host);

/** Whether the proxy has pointed a row of cron.job at itself. */
export const IS_REDIRECTED = `nodename ~ ${fragment('cron_redirection')}`;

/** Returns the host by which every server reaches its own proxy, if there is one. */
export function loopbackHost({ listen, postgres }: Pick<Config, 'listen' | 'postgres'>): string | undefined {
  if (!isLocal(postgres.host)) return undefined;
  if (['0.0.0.0', '::', '*'].includes(listen.host)) return 'localhost';
  return isLocal(listen.host) ? listen.host : undefined;
}

interface Redirection {
  readonly host: string;
  readonly port: number;
  /** The ports of the nodes' servers. cron.schedule() stores that of the server on which it runs. */
  readonly serverPorts: readonly number[];
  /** The replicated databases. */
  readonly databases: readonly string[];
}

/** Returns a query for the jobs that must be pointed at this proxy, and the statement that does so. */
export function redirectionSql({ host, port, serverPorts, databases }: Redirection): { find: string; update: string } {
  const isWrong = `CASE WHEN ${IS_REDIRECTED}
    THEN nodeport <> ${port} OR split_part(nodename, ',', 1) <> ${plainLiteral(host)}
    ELSE nodeport IN (${serverPorts.join(', ')}) AND database = ANY (ARRAY[${databases.map(plainLiteral).join(', ')}])
      AND (nodename IN ('', current_setting('cron.host', true)) OR nodename ~ '${LOCAL}') END`;
  return {
    find: `SELECT FROM ${CRON_JOBS} WHERE ${isWrong} LIMIT 1`,
    update: `UPDATE ${CRON_JOBS} SET nodeport = ${port},
      nodename = ${plainLiteral(`${host},/pgmm,`)} || regexp_replace(nodename, ${fragment('cron_redirection')}, '')
      WHERE ${isWrong}`,
  };
}
