import { BlockList, isIP } from 'node:net';

export interface Subnet {
  contains(address: string): boolean;
}

/** Parses a network such as `10.0.0.0/8` or `fd00::/8`, or a single address. Returns undefined for invalid input. */
export function parseNetwork(text: string): Subnet | undefined {
  const match = /^([\da-f.:]+)(?:\/(\d{1,3}))?$/i.exec(text);
  const version = isIP(match?.[1] ?? '');
  if (match === null || version === 0) return undefined;
  const [family, bits] = version === 4 ? (['ipv4', 32] as const) : (['ipv6', 128] as const);
  const prefix = Number(match.at(2) ?? bits);
  if (prefix > bits) return undefined;
  const list = new BlockList();
  list.addSubnet(match[1], prefix, family);
  // As in pg_hba.conf, a network holds addresses of its own family only. The zone of a link-local address is ignored.
  return { contains: (address) => isIP(address) === version && list.check(address.split('%')[0], family) };
}
