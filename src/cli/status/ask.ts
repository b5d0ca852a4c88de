import { isIPv6 } from 'node:net';
import type { StatusAnswer } from '../../admin/status.ts';
import type { Config, NodeConfig } from '../../config/schema.ts';
import { lockHolder } from '../../runtime/directory-lock.ts';
import { httpRequest, requestFailure } from '../http-request.ts';

/** Milliseconds that a node may take to answer. */
const TIMEOUT = 3000;

export const httpAddress = (host: string, port: number): string =>
  `http://${isIPv6(host) ? `[${host}]` : host}:${port}`;

/** Returns the URL of the local proxy's admin port, for use from this machine. */
export function adminAddress({ admin }: Pick<Config, 'admin'>): string {
  return httpAddress(['0.0.0.0', '::'].includes(admin.host) ? '127.0.0.1' : admin.host, admin.port);
}

/**
 * Returns another node's admin URL. Assumes that the admin port is the peer port plus one, which is true for the
 * defaults and for the files that `init` and `join` write.
 */
export const adminOf = ({ peer }: NodeConfig): string => httpAddress(peer.host, peer.port + 1);

/**
 * Fetches a node's status. Errors are fragments such as "does not answer", to which the caller prefixes the address.
 */
export async function askStatus(url: string, token = process.env['PGMM_ADMIN_TOKEN']): Promise<StatusAnswer> {
  const headers: Record<string, string> = token === undefined ? {} : { authorization: `Bearer ${token}` };
  const { status, body } = await httpRequest(new URL('/status', url), {
    headers,
    signal: AbortSignal.timeout(TIMEOUT),
  }).catch((error: unknown) => {
    throw new Error(`does not answer: ${requestFailure(error)}`, { cause: error });
  });
  if (status === 401) throw new Error('requires a token: set PGMM_ADMIN_TOKEN to the output of "pgmm token"');
  if (status === 403) throw new Error(`refuses: ${body.trim()}`);
  if (status !== 200) throw new Error(`answers ${status}`);
  const answer = JSON.parse(body) as StatusAnswer;
  if (/^0\.\d\./.test(answer.version))
    throw new Error(`runs release ${answer.version}: stop it, and start this version`);
  return answer;
}

/** Fetches the status of the local proxy. Error messages include the node and its address. */
export async function askOwnStatus(config: Config): Promise<StatusAnswer> {
  const url = adminAddress(config);
  return askStatus(url).catch((error: unknown) => {
    throw new Error(`the proxy of node ${config.node} at ${url} ${(error as Error).message}`, { cause: error });
  });
}

/**
 * Like `askOwnStatus`, but returns undefined if the proxy is running and does not answer. This happens while it starts
 * or installs a copy of the data.
 */
export function tryAskOwnStatus(config: Config): Promise<StatusAnswer | undefined> {
  return askOwnStatus(config).catch((error: unknown) => {
    if (lockHolder(config.dataDir) === undefined) throw error;
    return undefined;
  });
}
