import { networkInterfaces } from 'node:os';
import { hostMask } from './addresses.ts';
import type { Network } from './addresses.ts';
import type { ServerRules } from './server-rules.ts';

/**
 * Returns the PostgreSQL server's own addresses, for `samehost` and `samenet`. If the server runs on another machine,
 * only the address to which the proxy has connected is known.
 */
export function networksOf({ proxyAddress, serverAddress }: ServerRules): readonly Network[] {
  const own = Object.values(networkInterfaces()).flatMap((found) => found ?? []);
  const isHere = proxyAddress === null || own.some(({ address }) => address === serverAddress);
  return isHere || serverAddress === null ? own : [{ address: serverAddress, netmask: hostMask(serverAddress) }];
}
