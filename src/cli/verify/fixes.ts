import { join } from 'node:path';
import type { Difference } from './report.ts';
import { commandText, shellWord } from '../../runtime/command-text.ts';

/**
 * Returns advice on how to fix the differences. `verify` repairs nothing itself, because it cannot know which
 * node is right, and a repair could destroy valid rows that exist only on one node. `followers` cannot supply data.
 */
export function fixesFor(
  differences: readonly Difference[],
  playground?: string,
  followers: readonly string[] = [],
): string[] {
  const of = (...kinds: Difference['kind'][]): Difference[] => differences.filter(({ kind }) => kinds.includes(kind));
  const where = (found: readonly Difference[]): string => listed(found.flatMap(({ nodes }) => Object.keys(nodes)));
  if (of('connection').length > 0)
    return [
      `${where(of('connection'))}: start the proxy and PostgreSQL, and verify again before you repair anything; ` +
        "with a stopped proxy, the server's listen_addresses and pg_hba.conf must allow a direct connection",
    ];
  if (of('commit index').length > 0)
    return [
      'the nodes were compared at different log entries, so differences in their data may be spurious: pause the ' +
        'writes, wait until "pgmm status" shows all as members without lag, and verify again',
    ];
  if (of('interrupted').length > 0)
    return [
      'pause the migrations and jobs that change the objects that were not compared, and verify again before you ' +
        'repair anything',
    ];
  const [prepared, slots, contents] = [of('prepared'), of('slot'), of('data', 'schema', 'order')];
  const fixes = contents.length === 0 ? [] : contentFixes(contents, playground, followers);
  if (prepared.length > 0)
    fixes.push(
      `${where(prepared)}: a running proxy finishes its prepared transactions, and "pgmm status" shows what they ` +
        'wait for; those that a client has prepared wait for its COMMIT PREPARED, and are listed in ' +
        'pg_prepared_xacts of any proxy; never finish one manually whose name begins with "pgmm:"',
    );
  if (slots.length > 0)
    fixes.push(`${where(slots)}: start the proxy, or check in its log why it does not read its slot`);
  return fixes;
}

/**
 * Returns one option for each version of the data: the commands that copy that version to the other nodes. The
 * operator must choose. The version that most nodes have can be the wrong one, because a valid change that failed to
 * replicate exists on only one node.
 */
function contentFixes(
  differences: readonly Difference[],
  playground: string | undefined,
  followers: readonly string[],
): string[] {
  const keep = (group: readonly string[]): string => {
    const others = nodesOf(differences).filter((one) => !group.includes(one));
    return `to keep the data of ${listed(group)}: ${recloneSteps(others, group[0], playground)}`;
  };
  // A group lists its members first.
  const versions = (objects: readonly Difference[]): string[][] =>
    groupAlike(objects).filter(([first]) => !followers.includes(first));
  const all = versions(differences);
  if (all.length === 1) return [`only followers differ from the members; ${keep(all[0])}`];
  // `pgmm repair` copies only rows, so it needs the same schema on all nodes.
  const repairs = differences.every(({ kind }) => kind === 'data')
    ? differences.flatMap((one) => repairFixes(one, versions([one]), playground))
    : [];
  return [
    'decide from the differences which nodes have the correct data; a majority can be wrong. Writes through another ' +
      'node spread its wrong values: run "pgmm maintenance on" there first, and "pgmm maintenance off" afterwards',
    ...repairs,
    ...(repairs.length > 0 ? ['add --dry-run to preview a repair; the alternative is to copy all databases:'] : []),
    'save any data that only the other nodes have, and write it through a proxy after one of the following',
    ...all.map(keep),
  ];
}

/** Returns one `pgmm repair` command for each version of a table that members have. */
function repairFixes({ database, table }: Difference, versions: readonly string[][], playground?: string): string[] {
  if (database === undefined || table === undefined || versions.length < 2) return [];
  const sudo = playground === undefined ? 'sudo ' : '';
  return versions.map((group) => {
    const id = idOf(group[0]);
    const words = `repair --database ${shellWord(database)} --table ${shellWord(table)} --from ${id}`;
    return `to keep ${table} as on ${listed(group)}, run: ${sudo}${commandText(words, configOf(id, playground))}`;
  });
}

/**
 * In a playground, a command must name the node's configuration file. With the default file, it would replace the data
 * of a real node on the same machine.
 */
const configOf = (id: string, playground?: string): string | undefined =>
  playground && join(playground, `node${id}`, 'pgmm.yaml');

/** Divides the nodes into groups whose members agree on every object. */
export function groupAlike(objects: readonly Pick<Difference, 'nodes'>[]): string[][] {
  const all = nodesOf(objects);
  const alike = (one: string): string[] =>
    all.filter((other) => objects.every(({ nodes }) => nodes[one] === nodes[other]));
  return all.map(alike).filter(([first], i) => first === all[i]);
}

/** Returns the instruction to reclone `nodes` from `donor`, one after the other. */
export function recloneSteps(nodes: readonly string[], donor: string, playground?: string): string {
  const reclone = (node: string): string =>
    commandText(`reclone --from ${idOf(donor)} --wait`, configOf(node, playground));
  return nodes.map((one) => `on ${one} run "${reclone(idOf(one))}"`).join(', then ');
}

const nodesOf = (objects: readonly Pick<Difference, 'nodes'>[]): string[] => [
  ...new Set(objects.flatMap(({ nodes }) => Object.keys(nodes))),
];
const idOf = (name: string): string => name.replace('node ', '');
const listed = (names: readonly string[]): string => [...new Set(names)].join(', ');
