import { isIP, isIPv4 } from 'node:net';
import { networkInterfaces } from 'node:os';
import type { Config } from '../../config/schema.ts';
import { parseNetwork } from '../../runtime/networks.ts';
import { plainAddress } from './addresses.ts';

/** The setting `listen.proxy_protocol_from`: the addresses and networks that must send a PROXY protocol header. */
export type Balancers = readonly string[] | undefined;

const LOOPBACK = ['127.0.0.0/8', '::1'].map(parseNetwork);
/**
 * The unspecified and the link-local addresses, which identify no client. A link-local address belongs to a link of the
 * load balancer, but would match `samenet` on this machine.
 */
const UNUSABLE = ['0.0.0.0', '::', '169.254.0.0/16', 'fe80::/10'].map(parseNetwork);

export const isLoopback = (address: string): boolean => LOOPBACK.some((network) => network?.contains(address));

export const isBalancer = (balancers: Balancers, address: string): boolean =>
  balancers?.some((network) => parseNetwork(network)?.contains(plainAddress(address))) === true;

/** Whether an address of this machine's network interfaces counts as a load balancer. */
export const listsThisMachine = (balancers: Balancers): boolean =>
  balancers !== undefined &&
  Object.values(networkInterfaces()).some((found) => found?.some(({ address }) => isBalancer(balancers, address)));

/** Returns the host at which a command on the proxy's machine reaches the client port. */
export const localHostOf = ({ host }: Config['listen']): string =>
  ['0.0.0.0', '::'].includes(host) ? '127.0.0.1' : host;

/** Whether a connection from this machine to `localHostOf(listen)` may count as a load balancer's. */
export function needsHeaderLocally(listen: Config['listen']): boolean {
  const host = localHostOf(listen);
  if (isIP(host) === 0) return listsThisMachine(listen.proxyProtocolFrom);
  // The source of a local connection is its destination, except that Linux uses 127.0.0.1 for all of 127.0.0.0/8.
  return isBalancer(listen.proxyProtocolFrom, isIPv4(host) && isLoopback(host) ? '127.0.0.1' : host);
}

/**
 * Returns the address of a client whose header names `source`, or undefined if that identifies no client. A loopback
 * address means the load balancer's machine. If that is another machine, the client gets the load balancer's address,
 * as on a direct connection, so that it does not match the rules for this machine's own users.
 */
export function addressBehind(balancer: string, source: string | undefined): string | undefined {
  if (source === undefined) return undefined;
  const [sender, client] = [plainAddress(balancer), plainAddress(source)];
  if (UNUSABLE.some((network) => network?.contains(client))) return undefined;
  return isLoopback(client) && !isLoopback(sender) ? sender : client;
}
