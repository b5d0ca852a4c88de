import { isIPv4 } from 'node:net';
import type { Config } from '../../config/schema.ts';
import { plainAddress } from '../../session/access/addresses.ts';
import { isLoopback, listsThisMachine, needsHeaderLocally } from '../../session/access/balancers.ts';
import { ok, warning, type CheckResult } from './result.ts';

const NAME = 'listen.proxy_protocol_from';

/** Warns about entries of `listen.proxy_protocol_from` that probably trust more than the load balancers. */
export function checkProxyProtocol({ listen }: Pick<Config, 'listen'>): CheckResult[] {
  const { proxyProtocolFrom: balancers, socketDirectory } = listen;
  if (balancers === undefined) return [];
  const results = balancers.flatMap(checkEntry);
  if (needsHeaderLocally(listen) && socketDirectory === undefined) {
    const found = '"pgmm import" and other local clients send no header, and are refused from a listed address';
    results.push(warning(NAME, found, 'Set listen.socket_directory, and let them use that socket.'));
  }
  return results.length > 0 ? results : [ok(NAME, `a header is required from ${balancers.join(', ')}`)];
}

function checkEntry(entry: string): CheckResult[] {
  const [address, prefix = '128'] = entry.split('/');
  if (plainAddress(address) !== address)
    return [warning(NAME, `the IPv4-mapped entry ${entry} matches no connection`, 'Write it in IPv4 notation.')];
  if (Number(prefix) < (isIPv4(address) ? 24 : 64))
    return [warning(NAME, `every host in ${entry} can claim any client address`, 'List only the load balancers.')];
  if (!isLoopback(address) && !listsThisMachine([entry])) return [];
  const fix = "Unless this machine's users are trusted, list only load balancers on other machines.";
  return [warning(NAME, `every user of this machine can claim any client address from ${entry}`, fix)];
}
