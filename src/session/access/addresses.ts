import { isIPv4, isIPv6 } from 'node:net';

/** An IP address with the mask of its network. */
export interface Network {
  readonly address: string;
  readonly netmask: string;
}

/**
 * Converts an IPv4-mapped IPv6 address to plain IPv4. A dual-stack listener reports IPv4 clients in the mapped form,
 * which PostgreSQL never sees because it has a separate socket for each address family.
 */
export const plainAddress = (address: string): string => address.replace(/^::ffff:(?=\d+\.)/i, '');

/** Whether the address belongs to the network. False if their address families differ. */
export function isWithin(address: string, { address: network, netmask }: Network): boolean {
  const [a, b, mask] = [address, network, netmask].map(bytesOf);
  if (a === undefined || b === undefined || mask === undefined) return false;
  if (a.length !== b.length || a.length !== mask.length) return false;
  return a.every((byte, at) => ((byte ^ b[at]) & mask[at]) === 0);
}

/** Whether every address of the network `inner` also belongs to `outer`. */
export const covers = (outer: Network, inner: Network): boolean =>
  isWithin(inner.address, outer) && isWithin(inner.netmask, { address: outer.netmask, netmask: outer.netmask });

/** Returns the netmask that matches only this address. */
export const hostMask = (address: string): string =>
  isIPv4(address) ? '255.255.255.255' : 'ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff';

function bytesOf(text: string): number[] | undefined {
  const [address] = text.split('%');
  if (isIPv4(address)) return address.split('.').map(Number);
  if (!isIPv6(address)) return undefined;
  const [head, ...tails] = address.split('::').map((part) => (part === '' ? [] : part.split(':').flatMap(groupBytes)));
  const tail = tails.flat();
  return [...head, ...Array<number>(16 - head.length - tail.length).fill(0), ...tail];
}

/** Returns the bytes of one colon-separated group of an IPv6 address. The last group may be an IPv4 address. */
function groupBytes(group: string): number[] {
  if (group.includes('.')) return group.split('.').map(Number);
  const value = parseInt(group, 16);
  return [value >> 8, value & 255];
}
