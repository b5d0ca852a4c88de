import { INTERRUPTED } from '../../features/comparison/verify/snapshot.ts';
import { errorCode } from '../../postgres/errors.ts';
import type { Print } from '../progress.ts';
import { compareDatabases, withConfiguredDatabases } from './databases.ts';
import { fixesFor } from './fixes.ts';
import { findRoute, NodeError, withReader, type NodeReader } from './node-reader.ts';
import { compareOrder } from './order.ts';
import { comparePasswords, PASSWORD_FIX } from './passwords.ts';
import type { Difference, PasswordWarning, VerifyReport, Warning } from './report.ts';
import { compareSchemas, confirmSchema } from './schema.ts';
import { closeSnapshots, openSnapshots } from './snapshot.ts';
import { checkPending, compareCommitted } from './state.ts';
import { compareTables, MAX_TABLE_ATTEMPTS, type TableReport, type TableResults } from './tables.ts';
import type { Target, Targets } from './targets.ts';
import {
  compareTypeOids,
  readNodeTypes,
  RECLONE_CAUTIONS,
  TYPE_OID_RISK,
  typeOidFix,
  type NodeTypes,
} from './type-oids.ts';
import { confirmedBy, SchemaReadings } from './confirmation.ts';

export interface VerifyOptions {
  /** How long to wait for the nodes to reach the same log index, and for differences to disappear. */
  readonly waitMs: number;
  /** The maximum lag of the proxy's replication slots, in bytes of WAL. */
  readonly maxSlotLag: number;
  /** The maximum number of differing rows to show for each table. */
  readonly rowLimit: number;
  /** The bytes of its tables that each node reads in a second. By default there is no limit. */
  readonly maxRate?: number | undefined;
  /** Whether to check indexes too, after the comparison. */
  readonly indexes?: boolean | undefined;
  /** Receives a description of each step as it begins. */
  readonly progress?: Print;
}

/** The settings of one pass over all databases. */
export interface Pass extends Omit<VerifyOptions, 'waitMs'> {
  /** Returns the milliseconds that remain of `waitMs`. */
  readonly timeLeft: () => number;
  /** The tables that were equal at one log index, by database and nodes. The pass skips these, and adds to them. */
  readonly equal: Map<string, TableResults>;
  /** The differences that the previous pass has found. The pass replaces them with its own. */
  previous: readonly Difference[];
  /** The followers that an earlier pass has found too far behind. */
  readonly behind: Set<string>;
}

/** How many times in a row a database's comparison is interrupted without progress before the pass fails. */
const MAX_INTERRUPTIONS = MAX_TABLE_ATTEMPTS + 2;

/** Compares the nodes that can be read. Each other node of a cluster is a difference, unless it is optional. */
export async function compareOnce(given: Targets, pass: Pass): Promise<VerifyReport> {
  pass.progress?.('connecting to the nodes');
  const all = await withConfiguredDatabases(given);
  const { targets, differences, notes } = await findRoutes(all, pass.behind);
  if (all.hasDefaultDatabases === true)
    notes.push(
      'no proxy has reported the setting "databases", so some replicated databases may not have been compared',
    );
  const followers = all.targets.filter(({ isFollower }) => isFollower === true).map(({ name }) => name);
  const required = all.targets.filter(({ isOptional }) => isOptional !== true);
  const { common: databases, differences: missing } =
    targets.length < Math.min(2, required.length)
      ? { common: [], differences: [] }
      : await compareDatabases({ ...all, targets });
  differences.push(...missing);
  pass.progress?.('checking prepared transactions and slots');
  const pending = await Promise.all(
    targets.map((one) =>
      withReader(one, all.databases[0], (node) => checkPending(node, pass.maxSlotLag, pass.timeLeft())),
    ),
  );
  const warnings: Warning[] = [];
  const compared: VerifyReport['databases'][number][] = [];
  let first: Catalogs | undefined;
  let behind: Difference | undefined;
  for (const [index, name] of databases.entries()) {
    const progress: Print = (step) =>
      pass.progress?.(`database ${name} (${index + 1} of ${databases.length}): ${step}`);
    const found = await compareDatabase(targets, name, { ...pass, progress });
    const { schema, data } = found;
    progress('commit order');
    const order = await compareOrder(targets, name);
    for (const part of [schema, data, order]) {
      for (const one of part.differences) differences.push({ ...one, database: name });
      notes.push(...part.notes.map((note) => `${name}: ${note}`));
    }
    warnings.push(...compareTypeOids(name, found.types));
    compared.push({ name, tables: data.tables, rows: data.rows, objects: schema.objects, commits: order.commits });
    first ??= found;
    behind ??= found.behind;
  }
  differences.push(...(behind === undefined ? [] : [behind]), ...pending.flat());
  const { types = [], passwords = [] } = first ?? {};
  // Snapshots at different log entries show differences that do not exist.
  const confirmed = confirmedBy(behind === undefined ? pass.previous : [], differences);
  pass.previous = behind === undefined ? differences : [];
  const cures = fixesFor(confirmed, all.playground, followers);
  // While the data differs, the operator must choose the donor, because a reclone discards a node's version.
  if (warnings.length > 0 && differences.length === 0)
    cures.push(...RECLONE_CAUTIONS, `${TYPE_OID_RISK}: ${typeOidFix(warnings, types, all.playground, followers)}`);
  if (passwords.length > 0) cures.push(PASSWORD_FIX);
  return {
    same: differences.length === 0,
    nodes: targets.map(({ name }) => name),
    databases: compared,
    differences: confirmed,
    warnings: [...warnings, ...passwords],
    notes,
    cures: all.isCluster ? cures : [],
  };
}

async function findRoutes(
  all: Targets,
  behind: ReadonlySet<string>,
): Promise<{ targets: Target[]; differences: Difference[]; notes: string[] }> {
  const wanted = all.targets.filter(({ name }) => !behind.has(name));
  const routes = await Promise.all(wanted.map((target) => findRoute(target, all.databases[0])));
  const differences: Difference[] = [];
  const omitted = (name: string, reason: string): string => `${name} is a follower, and is not compared: ${reason}`;
  const notes = [...behind].map((name) => omitted(name, 'it did not reach the log entry of the members within --wait'));
  const found = routes.flatMap((route, at) => {
    if (!(route instanceof NodeError)) return [route];
    if (!all.isCluster) throw new Error(route.message, { cause: route });
    const { name, isOptional = false } = wanted[at];
    if (isOptional) notes.push(omitted(name, route.reason));
    else differences.push({ kind: 'connection', object: name, nodes: { [name]: route.reason } });
    return [];
  });
  notes.push(...found.flatMap(({ note }) => note ?? []));
  return { targets: found.map(({ target }) => target), differences, notes };
}

async function throttle(nodes: readonly NodeReader[], rate: number): Promise<void> {
  for (const { ask } of nodes) await ask('throttle', rate);
}

interface Catalogs {
  readonly schema: Awaited<ReturnType<typeof compareSchemas>>;
  readonly types: readonly NodeTypes[];
  readonly passwords: readonly PasswordWarning[];
}

/** Compares one database. If a schema change interrupts that, it continues at the same table with new snapshots. */
async function compareDatabase(
  targets: readonly Target[],
  database: string,
  { rowLimit, maxRate, progress, timeLeft, equal }: Pass,
): Promise<Catalogs & { readonly data: TableReport; readonly behind: Difference | undefined }> {
  const key = JSON.stringify([database, ...targets.map(({ name }) => name)]);
  const results: TableResults = new Map(equal.get(key));
  const interrupted = new Map<string, readonly string[]>();
  const readings = new SchemaReadings();
  let behind: Difference | undefined;
  for (let interruptions = 0; ;) {
    progress?.('waiting for the nodes to reach the same log entry');
    const snapshots = await openSnapshots(targets, database, timeLeft());
    const before = results.size;
    try {
      behind ??= compareCommitted(snapshots);
      if (maxRate !== undefined) await throttle(snapshots, maxRate);
      const data = await compareTables(snapshots, rowLimit, results, progress, interrupted);
      // The schema must come from the last snapshots, because only it shows a table that some node lacks in them.
      progress?.('schema');
      const reading = await compareSchemas(snapshots);
      const differences = await confirmSchema(snapshots, reading, readings);
      if (differences === undefined) continue;
      const catalogs: Catalogs = {
        schema: { ...reading, differences },
        types: await Promise.all(snapshots.map(readNodeTypes)),
        passwords: await comparePasswords(snapshots),
      };
      if (behind === undefined)
        equal.set(
          key,
          new Map([...results].filter(([, { tables, differences }]) => tables > 0 && differences.length === 0)),
        );
      const unpaused = snapshots.flatMap(({ name, committed: { problem } }) =>
        problem === undefined ? [] : [`${name} could not take its snapshot between two commits: ${problem}`],
      );
      return { ...catalogs, data: { ...data, notes: [...data.notes, ...unpaused] }, behind };
    } catch (error) {
      interruptions = results.size > before ? 0 : interruptions + 1;
      if (errorCode(error) !== INTERRUPTED || interruptions >= MAX_INTERRUPTIONS) throw error;
    } finally {
      await closeSnapshots(snapshots);
    }
  }
}
