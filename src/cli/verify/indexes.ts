import { INTERRUPTED } from '../../features/comparison/verify/snapshot.ts';
import { errorCode } from '../../postgres/errors.ts';
import { plural } from '../../runtime/plural.ts';
import type { Print } from '../progress.ts';
import { findRoute, NodeError, withReader, type NodeReader } from './node-reader.ts';
import type { Difference, VerifyReport } from './report.ts';
import type { Target, Targets } from './targets.ts';

/** How often in a row a schema change may terminate the check of one index. */
const MAX_ATTEMPTS = 3;

/** The check of one database on one node, which can continue on a new connection. */
class IndexCheck {
  readonly differences: Difference[] = [];
  readonly notes: string[] = [];
  readonly #database: string;
  readonly #progress: Print | undefined;
  #lastOid = 0;
  #checked = 0;

  constructor(database: string, progress: Print | undefined) {
    this.#database = database;
    this.#progress = progress;
  }

  async run(given: Target): Promise<this> {
    const route = await findRoute(given, this.#database);
    if (route instanceof NodeError) throw route;
    for (let attempts = 0; ;) {
      const before = this.#lastOid;
      try {
        const summary = await withReader(route.target, this.#database, (node) => this.#continue(node));
        this.notes.push(`${this.#database}: ${given.name}: ${summary}`);
        return this;
      } catch (error) {
        attempts = this.#lastOid > before ? 1 : attempts + 1;
        if (errorCode(error) !== INTERRUPTED || attempts >= MAX_ATTEMPTS) throw error;
      }
    }
  }

  async #continue({ name: node, ask }: NodeReader): Promise<string> {
    const database = this.#database;
    for (;;) {
      const page = await ask('indexes', this.#lastOid);
      if (page === null) return 'indexes were not checked, because the extension amcheck is not installed';
      if (page.length === 0) return `checked ${plural(this.#checked, 'B-tree')} with amcheck`;
      for (const { oid, name } of page) {
        this.#progress?.(`database ${database}: index ${name} on ${node}`);
        const result = await ask('checkIndex', oid);
        this.#lastOid = oid;
        if (result.state === 'intact' || result.state === 'corrupt') this.#checked += 1;
        if (result.state === 'corrupt')
          this.differences.push({ kind: 'index', database, object: name, nodes: { [node]: result.reason } });
        if (result.state === 'not checked')
          this.notes.push(`${database}: ${node}: index ${name} was not checked: ${result.reason}`);
      }
    }
  }
}

/** Checks the indexes of the nodes and databases that the report covers, and returns the extended report. */
export async function withIndexes(report: VerifyReport, all: Targets, progress?: Print): Promise<VerifyReport> {
  const targets = all.targets.filter(({ name }) => report.nodes.includes(name));
  const checks: IndexCheck[] = [];
  for (const { name } of report.databases)
    checks.push(...(await Promise.all(targets.map((target) => new IndexCheck(name, progress).run(target)))));
  const corrupt = checks.flatMap(({ differences }) => differences);
  const fixes = corrupt.map(
    ({ database, object }) =>
      `when the table's users can wait, run this in database ${database} through any proxy: REINDEX INDEX ${object}`,
  );
  return {
    ...report,
    same: report.same && corrupt.length === 0,
    differences: [...report.differences, ...corrupt],
    notes: [...report.notes, ...checks.flatMap(({ notes }) => notes)],
    cures: [...report.cures, ...(all.isCluster ? new Set(fixes) : [])],
  };
}
