import { networkInterfaces } from 'node:os';

interface Address {
  readonly host: string;
  readonly port: number;
}

/** The addresses at which other machines connect to a node. */
export interface NodeAddresses {
  readonly client: Address;
  readonly peer: Address;
  readonly admin: Address;
}

/** Assigns consecutive ports in the same order as the defaults: client, peer, admin. */
export function addressesOf(host: string, port: number): NodeAddresses {
  return { client: { host, port }, peer: { host, port: port + 1 }, admin: { host, port: port + 2 } };
}

/** Returns this machine's first IPv4 address that is not a loopback address. */
export function ownAddress(): string {
  const addresses = Object.values(networkInterfaces()).flatMap((found) => found ?? []);
  const reachable = addresses.find(({ internal, family }) => !internal && family === 'IPv4');
  if (reachable === undefined) throw new Error('this machine has no address that others can reach: specify --address');
  return reachable.address;
}
