import { isIPv6 } from 'node:net';
import type { ClusterStatus } from '../../admin/status.ts';
import type { Config, NodeConfig } from '../../config/schema.ts';
import { lockHolder } from '../../runtime/directory-lock.ts';

/** Milliseconds that a node may take to answer. */
const TIMEOUT = 3000;

export const httpAddress = (host: string, port: number): string =>
  `http://${isIPv6(host) ? `[${host}]` : host}:${port}`;

/** Where the proxy of this configuration tells its state to this machine. */
export function adminAddress({ admin }: Pick<Config, 'admin'>): string {
  return httpAddress(['0.0.0.0', '::'].includes(admin.host) ? '127.0.0.1' : admin.host, admin.port);
}

/** The admin address of another node, where the defaults, `init` and `join` put it. */
export const adminOf = ({ peer }: NodeConfig): string => httpAddress(peer.host, peer.port + 1);

/** Rejects with a reason that reads on after the address. */
export async function askStatus(url: string, token = process.env['PGMM_ADMIN_TOKEN']): Promise<ClusterStatus> {
  const headers: Record<string, string> = token === undefined ? {} : { authorization: `Bearer ${token}` };
  let response: Response;
  try {
    response = await fetch(new URL('/status', url), { headers, signal: AbortSignal.timeout(TIMEOUT) });
  } catch (error) {
    const { message, cause } = error as Error;
    throw new Error(`does not answer: ${cause instanceof Error ? cause.message : message}`, { cause: error });
  }
  if (response.status === 401) throw new Error('requires a token: set PGMM_ADMIN_TOKEN to the output of "pgmm token"');
  if (response.status === 403) throw new Error(`refuses: ${(await response.text()).trim()}`);
  if (!response.ok) throw new Error(`answers ${response.status}`);
  return (await response.json()) as ClusterStatus;
}

/** The status of the proxy of this configuration. Rejects with a whole sentence. */
export async function askOwnStatus(config: Config): Promise<ClusterStatus> {
  const url = adminAddress(config);
  return askStatus(url).catch((error: unknown) => {
    throw new Error(`the proxy of node ${config.node} at ${url} ${(error as Error).message}`, { cause: error });
  });
}

/** The same, but undefined while the proxy runs and is silent, as when it starts or puts a copy in place. */
export function askUnlessSilent(config: Config): Promise<ClusterStatus | undefined> {
  return askOwnStatus(config).catch((error: unknown) => {
    if (lockHolder(config.dataDir) === undefined) throw error;
    return undefined;
  });
}
