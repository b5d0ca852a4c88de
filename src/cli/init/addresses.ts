import { networkInterfaces } from 'node:os';

interface Address {
  readonly host: string;
  readonly port: number;
}

/** Where others reach a node. */
export interface NodeAddresses {
  readonly client: Address;
  readonly peer: Address;
  readonly admin: Address;
}

/** The ports follow each other, as the defaults do: clients, peers, status. */
export function addressesOf(host: string, port: number): NodeAddresses {
  return { client: { host, port }, peer: { host, port: port + 1 }, admin: { host, port: port + 2 } };
}

/** This machine's first address that others can reach. */
export function ownAddress(): string {
  const addresses = Object.values(networkInterfaces()).flatMap((found) => found ?? []);
  const reachable = addresses.find(({ internal, family }) => !internal && family === 'IPv4');
  if (reachable === undefined) throw new Error('this machine has no address that others can reach: specify --address');
  return reachable.address;
}
