import type { Config } from '../../config/schema.ts';
import { commandText } from '../../runtime/command-text.ts';
import { listDatabases } from '../verify/databases.ts';
import type { Warning } from '../verify/report.ts';
import { ownTarget, playgroundOf, targetsOfNodes, withTarget, type Target } from '../verify/targets.ts';
import { compareTypeOids, readNodeTypes, TYPE_OID_RISK, typeOidFix, type NodeTypes } from '../verify/type-oids.ts';
import { ok, warning, type CheckResult } from './result.ts';

const TITLE = 'type OIDs';
/** The number of types that the warning names. `pgmm verify` names all. */
const MAX_NAMED = 20;

/**
 * Warns of types whose OIDs differ between the nodes. The other nodes' servers are contacted only for the databases in
 * which a user or an extension has created a type. `file` is the path of the configuration.
 */
export async function checkTypeOids(config: Config, file: string): Promise<CheckResult[]> {
  if (config.nodes.filter(({ witness }) => !witness).length === 1) return [];
  const own = ownTarget(config);
  const differing: Warning[] = [];
  let nodes: NodeTypes[] = [];
  try {
    for (const database of await listDatabases(own, config.databases)) {
      const read = (target: Target): Promise<NodeTypes> =>
        withTarget(target, database, (client) => readNodeTypes(target.name, client));
      if ((await read(own)).types.size === 0) continue;
      nodes = await Promise.all(targetsOfNodes(config, file).map(read));
      differing.push(...compareTypeOids(database, nodes));
    }
  } catch (error) {
    const fix = `Run "${commandText('verify')}" when it can connect to the server of every node.`;
    return [warning(TITLE, `not compared: ${(error as Error).message}`, fix)];
  }
  if (nodes.length === 0) return [];
  if (differing.length === 0) return [ok(TITLE, 'the same on all nodes')];
  const names = differing.slice(0, MAX_NAMED).map(({ object, database }) => `${object} in ${database}`);
  if (differing.length > MAX_NAMED) names.push(`and ${differing.length - MAX_NAMED} more`);
  const fix =
    `A reclone replaces a node's data, so first make sure that "${commandText('verify')}" finds no difference.\n` +
    `Then ${typeOidFix(differing, nodes, playgroundOf(file))}.`;
  return [warning(TITLE, `differ between the nodes for ${names.join(', ')}: ${TYPE_OID_RISK}`, fix)];
}
