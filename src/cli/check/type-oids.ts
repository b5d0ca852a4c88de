import type { Config } from '../../config/schema.ts';
import { commandText } from '../../runtime/command-text.ts';
import { listDatabases } from '../verify/databases.ts';
import type { Warning } from '../verify/report.ts';
import { ownTarget, playgroundOf, targetsOfNodes, withTarget, type Target } from '../verify/targets.ts';
import {
  compareTypeOids,
  readNodeTypes,
  RECLONE_CAUTIONS,
  TYPE_OID_RISK,
  typeOidFix,
  type NodeTypes,
} from '../verify/type-oids.ts';
import { ok, warning, type CheckResult } from './result.ts';

const TITLE = 'type OIDs';
/** The number of types that the warning names. `pgmm verify` names all. */
const MAX_NAMED = 20;
/** Milliseconds to wait for a connection. A firewall that drops it must not delay the check for long. */
const CONNECT_TIMEOUT = 3000;

/**
 * Warns of types whose OIDs differ between the nodes. `file` is the path of the configuration. A server that cannot be
 * read is no reason for a warning, because a healthy cluster's servers may accept only their own proxies.
 */
export async function checkTypeOids(config: Config, file: string): Promise<CheckResult[]> {
  const dataNodes = config.nodes.filter(({ witness }) => !witness);
  if (dataNodes.length === 1) return [];
  const addressed = dataNodes.filter(({ id, postgres }) => id === config.node || postgres !== undefined);
  const { differing, nodes, failures } = await compare(config, targetsOfNodes({ ...config, nodes: addressed }, file));
  if (nodes.length === 0 && failures.length === 0) return [];
  for (const node of dataNodes) if (!addressed.includes(node)) failures.push(`node ${node.id} has no postgres address`);
  if (differing.length === 0)
    return [ok(TITLE, failures.length === 0 ? 'the same on all nodes' : `not compared: ${failures.join('; ')}`)];
  const names = differing.slice(0, MAX_NAMED).map(({ object, database }) => `${object} in ${database}`);
  if (differing.length > MAX_NAMED) names.push(`and ${differing.length - MAX_NAMED} more`);
  const verify = commandText('verify');
  const fix =
    failures.length > 0
      ? `"${verify}" prints the fix when it can connect to the server of every node.`
      : `First make sure that "${verify}" finds no difference. Then:\n` +
        [...RECLONE_CAUTIONS, typeOidFix(differing, nodes, playgroundOf(file))].map((step) => `- ${step}`).join('\n');
  return [warning(TITLE, `differ between the nodes for ${names.join(', ')}: ${TYPE_OID_RISK}`, fix)];
}

/** Compares the databases that have a user's type on this node. A server is left out after its first failure. */
async function compare(
  config: Config,
  targets: readonly Target[],
): Promise<{ differing: Warning[]; nodes: NodeTypes[]; failures: string[] }> {
  const failures = new Map<string, string>();
  const attempt = async <T>({ name }: Target, work: () => Promise<T[]>): Promise<T[]> => {
    try {
      return failures.has(name) ? [] : await work();
    } catch (error) {
      failures.set(name, (error as Error).message);
      return [];
    }
  };
  const own = ownTarget(config);
  const differing: Warning[] = [];
  let nodes: NodeTypes[] = [];
  for (const database of await attempt(own, () => listDatabases(own, config.databases))) {
    const read = (target: Target): Promise<NodeTypes[]> =>
      attempt(target, async () => [
        await withTarget(withShortTimeout(target), database, (client) => readNodeTypes(target.name, client)),
      ]);
    const local = await read(own);
    if (local.every(({ types }) => types.size === 0)) continue;
    nodes = (await Promise.all(targets.map(async (one) => (one.name === own.name ? local : await read(one))))).flat();
    differing.push(...compareTypeOids(database, nodes));
  }
  return { differing, nodes, failures: [...failures.values()] };
}

const withShortTimeout = (target: Target): Target => ({
  name: target.name,
  connection: (database) => ({ ...target.connection(database), connectionTimeoutMillis: CONNECT_TIMEOUT }),
});
