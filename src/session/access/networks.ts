import { networkInterfaces } from 'node:os';
import { hostMask } from './addresses.ts';
import type { Network } from './addresses.ts';
import type { ServerRules } from './server-rules.ts';

/**
 * The server's own addresses, for `samehost` and `samenet`. One on another machine tells only the address at which it
 * was reached.
 */
export function networksOf({ proxyAddress, serverAddress }: ServerRules): readonly Network[] {
  const own = Object.values(networkInterfaces()).flatMap((found) => found ?? []);
  const isHere = proxyAddress === null || own.some(({ address }) => address === serverAddress);
  return isHere || serverAddress === null ? own : [{ address: serverAddress, netmask: hostMask(serverAddress) }];
}
