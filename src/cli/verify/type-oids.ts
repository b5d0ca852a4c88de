import { quoteIdentifier } from '../check/connection.ts';
import { groupAlike, recloneSteps } from './fixes.ts';
import type { Warning } from './report.ts';
import type { NodeReader } from './node-reader.ts';

/** The types of one database on one node. */
export interface NodeTypes {
  readonly node: string;
  readonly major: number;
  /** The OIDs of each type as text, by its qualified name. */
  readonly types: ReadonlyMap<string, string>;
}

export const TYPE_OID_RISK = 'a driver that caches type OIDs for a pool over several nodes can misread values';

/** The steps before `typeOidFix`. Nodes count as the same although each may have data that is not replicated. */
export const RECLONE_CAUTIONS: readonly string[] = [
  'before you reclone a node, save its rows of unlogged tables and its unreplicated databases, which it can lose',
  'for a logical copy, first upgrade all proxies and make sure that none has "type_oids: local"',
];

const OID_LABELS = ['', 'array ', 'multirange ', 'multirange array '];

export async function readNodeTypes({ name: node, major, ask }: NodeReader): Promise<NodeTypes> {
  const rows = await ask('types', null);
  const entries = rows.map(({ schema, name, oids }): [string, string] => [
    `${quoteIdentifier(schema)}.${quoteIdentifier(name)}`,
    oids.map((oid, at) => `${OID_LABELS[at]}${oid}`).join(', '),
  ]);
  return { node, major, types: new Map(entries) };
}

/** Returns the types whose OIDs differ. A type that a node lacks is left to the comparison of the schemas. */
export function compareTypeOids(database: string, nodes: readonly NodeTypes[]): Warning[] {
  return [...nodes[0].types.keys()].flatMap((object): Warning[] => {
    const oids = nodes.flatMap(({ types }) => types.get(object) ?? []);
    if (oids.length < nodes.length || new Set(oids).size === 1) return [];
    const byNode = Object.fromEntries(nodes.map(({ node }, at) => [node, oids[at]]));
    return [{ kind: 'type OID', database, object, nodes: byNode }];
  });
}

/**
 * Returns the fewest reclones that give all nodes the same type OIDs. The donor is the member with the oldest major
 * version, because no server can load a copy from a newer version. The applications move to the donor first, because a
 * pool would keep a recloned node's former OIDs.
 */
export function typeOidFix(
  warnings: readonly Warning[],
  nodes: readonly NodeTypes[],
  playground?: string,
  followers: readonly string[] = [],
): string {
  const groups = groupAlike(warnings);
  const isFollower = (node: string): number => Number(followers.includes(node));
  const [donor] = nodes
    .map(({ node, major }) => ({ node, major, others: groups.filter((group) => !group.includes(node)).flat() }))
    .sort((a, b) => isFollower(a.node) - isFollower(b.node) || a.major - b.major || a.others.length - b.others.length);
  const reclones = recloneSteps(donor.others, donor.node, playground);
  return `restart the applications with connections to ${donor.node} only, then ${reclones}, then use all nodes again`;
}
