import type { LookupAddress } from 'node:dns';
import { shared } from '../../runtime/name-lookups.ts';
import { Resolver } from '../../runtime/resolver.ts';

/** Clients have their own resolver, because any number of slow addresses must not delay the links between nodes. */
const resolver = new Resolver();

/**
 * Returns the host name of an address, if a forward lookup of that name confirms it. The reverse lookup alone proves
 * nothing, because the owner of an address can give it any name. Rejects if a lookup fails.
 */
export const hostNameOf = shared(async (address: string): Promise<string | undefined> => {
  const name = await resolver.nameOf(address);
  const found = (await resolver.lookup(name, { all: true })) as LookupAddress[];
  return found.some((one) => one.address === address) ? name : undefined;
});
