import type { Config } from '../../config/schema.ts';
import { commandText } from '../../runtime/command-text.ts';
import { listDatabases } from '../verify/databases.ts';
import { findRoute, NodeError, withReader, type Route } from '../verify/node-reader.ts';
import type { Warning } from '../verify/report.ts';
import { playgroundOf, targetsOfNodes, type Target } from '../verify/targets.ts';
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

/**
 * Warns of types whose OIDs differ between the nodes. `file` is the path of the configuration. A server that cannot be
 * read is no reason for a warning, because this check also runs before the proxies are started.
 */
export async function checkTypeOids(config: Config, file: string): Promise<CheckResult[]> {
  const targets = targetsOfNodes(config, file);
  if (targets.length === 1) return [];
  const { differing, nodes, failures } = await compare(config, targets);
  if (nodes.length === 0 && failures.length === 0) return [];
  if (differing.length === 0)
    return [ok(TITLE, failures.length === 0 ? 'the same on all nodes' : `not compared: ${failures.join('; ')}`)];
  const names = differing.slice(0, MAX_NAMED).map(({ object, database }) => `${object} in ${database}`);
  if (differing.length > MAX_NAMED) names.push(`and ${differing.length - MAX_NAMED} more`);
  const verify = commandText('verify');
  const followers = config.followers.map(({ id }) => `node ${id}`);
  const fix =
    failures.length > 0
      ? `"${verify}" prints the fix when it can read every node.`
      : `First make sure that "${verify}" finds no difference. Then:\n` +
        [...RECLONE_CAUTIONS, typeOidFix(differing, nodes, playgroundOf(file), followers)]
          .map((step) => `- ${step}`)
          .join('\n');
  return [warning(TITLE, `differ between the nodes for ${names.join(', ')}: ${TYPE_OID_RISK}`, fix)];
}

/** Compares the databases that have a user's type on this node. A server is left out after its first failure. */
async function compare(
  config: Config,
  targets: readonly Target[],
): Promise<{ differing: Warning[]; nodes: NodeTypes[]; failures: string[] }> {
  const failures = new Map<string, string>();
  const routes = new Map<string, Route>();
  const attempt = async <T>(target: Target, work: (reached: Target) => Promise<T[]>): Promise<T[]> => {
    const { name } = target;
    if (failures.has(name)) return [];
    const route = routes.get(name) ?? (await findRoute(target, config.databases[0]));
    routes.set(name, route);
    try {
      if (route instanceof NodeError) throw route;
      return await work(route.target);
    } catch (error) {
      failures.set(name, (error as Error).message);
      return [];
    }
  };
  const own = targets.find(({ name }) => name === `node ${config.node}`) ?? targets[0];
  const differing: Warning[] = [];
  let nodes: NodeTypes[] = [];
  for (const database of await attempt(own, (reached) => listDatabases(reached, config.databases))) {
    const read = (target: Target): Promise<NodeTypes[]> =>
      attempt(target, async (reached) => [await withReader(reached, database, readNodeTypes)]);
    const local = await read(own);
    if (local.every(({ types }) => types.size === 0)) continue;
    nodes = (await Promise.all(targets.map(async (one) => (one.name === own.name ? local : await read(one))))).flat();
    differing.push(...compareTypeOids(database, nodes));
  }
  return { differing, nodes, failures: [...failures.values()] };
}
