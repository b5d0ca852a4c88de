import { CommandError, UNREACHABLE } from '../../cluster/links/command-channel.ts';
import { INTERRUPTED } from '../../features/comparison/verify/snapshot.ts';
import { errorCode } from '../../postgres/errors.ts';
import { RETRY, type Applied, type Table } from '../../features/repair/protocol.ts';
import { plural } from '../../runtime/plural.ts';
import { agree, closeSnapshots, haveExactText, openSnapshots } from '../verify/snapshot.ts';
import type { Target } from '../verify/targets.ts';
import { stageDifferences } from './differences.ts';
import type { Member, Nodes } from './members.ts';

export interface Repair extends Nodes {
  readonly source: Member;
  /** The members as `pgmm verify` reads them, in the same order. */
  readonly targets: readonly Target[];
  readonly database: string;
  /** Null stands for all tables. */
  readonly names: string[] | null;
  readonly dryRun: boolean;
  readonly print: (line: string) => void;
}

const MAX_ROUNDS = 10;
/** Milliseconds for which one round tries to take snapshots at the same log index. */
const SNAPSHOT_WAIT = 10_000;

/** Repairs the members until a comparison finds them equal, and then clears their alarms. A dry run compares once. */
export async function repairInRounds(repair: Repair): Promise<void> {
  let problem = '';
  for (let round = 1; round <= MAX_ROUNDS; round++) {
    try {
      if (await runRound(repair)) return;
      problem = 'rows differ again after each repair: stop the writes that bypass the proxies';
    } catch (error) {
      if (![RETRY, INTERRUPTED].includes(errorCode(error))) throw withAdvice(error as Error);
      problem = (error as Error).message;
      repair.print(`interrupted: ${problem}`);
    }
  }
  throw new Error(`could not finish the repair in ${MAX_ROUNDS} rounds: ${problem}`);
}

function withAdvice(cause: Error): Error {
  const advised = (advice: string): Error => new Error(`${cause.message}\n${advice}`, { cause });
  if (errorCode(cause) === UNREACHABLE)
    return advised('Each node has all of its changes or none. Run the command again when the node is back.');
  if (errorCode(cause).startsWith('23'))
    return advised('That node was not changed. See docs/how-to/repair.md#if-the-repair-is-refused.');
  return cause;
}

/** Returns false if rows were changed, so that another round must prove the result. */
async function runRound(repair: Repair): Promise<boolean> {
  const { source, members, dryRun, print } = repair;
  const differing = new Set<Member>();
  for (const table of await openTables(repair)) {
    print(`comparing ${table.name}`);
    const found = await stageDifferences(source, members, table);
    if (found.differing.length > 0) await checkAbsent(repair, table);
    for (const member of found.differing) differing.add(member);
    for (const sequence of found.sequences)
      print(
        `warning: sequence ${sequence} may return values that ${table.name} has on node ${source.id}: ` +
          'advance it after the repair (docs/how-to/repair.md#sequences)',
      );
  }
  if (differing.size === 0) {
    const ids = members.map(({ id }) => id);
    const uncompared = dryRun ? [] : await Promise.all(members.map(({ ask }) => ask('equal', ids)));
    print(`the rows are equal on ${ids.length === 1 ? 'node' : 'nodes'} ${ids.join(', ')}`);
    for (const name of new Set(uncompared.flat()))
      print(`an alarm remains until database ${name} is repaired with --all-tables: try that with --dry-run first`);
    return true;
  }
  // Try the later nodes first, so that their refusal does not come after the first node's commit.
  if (!dryRun) for (const { ask } of [...differing].slice(1)) await ask('apply', { dryRun: true });
  for (const { id, ask } of differing)
    for (const applied of await ask('apply', { dryRun })) print(`node ${id}: ${describeApplied(applied, dryRun)}`);
  return dryRun;
}

/** Gives all members a snapshot at the same log index, and returns the tables if their definitions are equal. */
async function openTables({ members, absent, source, targets, database, names }: Repair): Promise<Table[]> {
  const known = await Promise.all(members.map(({ ask }) => ask('begin', database)));
  const unlisted = known.flat().find((id) => !absent.has(id) && !members.some((member) => member.id === id));
  if (unlisted !== undefined) throw new Error(`the cluster has a node ${unlisted}, which the setting "nodes" lacks`);
  const snapshots = await openSnapshots(targets, database, SNAPSHOT_WAIT);
  try {
    const isExact = snapshots.every(({ committed: at }) => at.problem === undefined && at.contiguous === at.highest);
    if (!isExact || !agree(snapshots)) throw new CommandError(RETRY, 'the members did not reach the same log index');
    if (haveExactText(snapshots)) await Promise.all(members.map(({ ask }) => ask('compareExactly', null)));
    const lists = await Promise.all(
      members.map(({ ask }, at) => ask('tables', { snapshot: snapshots[at].committed.id, names })),
    );
    const wanted = lists[members.indexOf(source)];
    for (const [at, list] of lists.entries()) {
      const odd = findUnmatched(wanted, list) ?? findUnmatched(list, wanted);
      if (odd !== undefined)
        throw new Error(
          `the definition of ${odd.name} differs between nodes ${source.id} and ${members[at].id}, as "pgmm verify" ` +
            'shows: undo the change directly on the server that has it, or reclone that node (docs/how-to/reclone.md)',
        );
    }
    return wanted;
  } finally {
    await closeSnapshots(snapshots);
  }
}

function findUnmatched(tables: readonly Table[], others: readonly Table[]): Table | undefined {
  const definitions = new Map(others.map(({ name, definition }) => [name, definition]));
  return tables.find(({ name, definition }) => definitions.get(name) !== definition);
}

/** Refuses to copy a bypass that an absent node lacks. That node could not replay later changes of the rows. */
async function checkAbsent({ source, absent }: Repair, { name, oid }: Table): Promise<void> {
  if (absent.size === 0) return;
  if (await source.ask('mayBeBypassed', oid))
    throw new Error(
      `a write to ${name} bypassed the proxy of node ${source.id}, and can be copied only to all nodes: ` +
        `bring back or remove node ${[...absent.keys()].join(' and node ')} first`,
    );
}

function describeApplied({ table, deleted, inserted, file }: Applied, dryRun: boolean): string {
  const [deletes, inserts] = dryRun ? ['would delete', 'insert'] : ['deleted', 'inserted'];
  const saved = file === undefined ? '' : `; the old rows are on that node in ${file}`;
  return `${table}: ${deletes} ${plural(deleted, 'row')} and ${inserts} ${plural(inserted, 'row')}${saved}`;
}
