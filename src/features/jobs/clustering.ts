// CLUSTER marks the index that it has used. If the job is cancelled while it waits on one node, the other nodes have
// usually finished, and must restore the previous mark.

import { quote, textOf } from '../../runtime/sql-text.ts';
import { parse } from '../../sql/text/parser.ts';
import { listIn, type JobNote } from './job.ts';
import type { WorkSession } from './work-session.ts';

/** Lists the indexes of a table and its partitions, and those that are marked. `target` is the text after CLUSTER. */
export async function clusteringNote(session: WorkSession, target: string): Promise<JobNote> {
  const statement = parse(`CLUSTER ${target}`)?.at(0);
  if (statement?.name !== 'ClusterStmt') return {};
  const { schemaname, relname } = statement.node.relation ?? {};
  const name = [schemaname, relname]
    .filter((part) => part !== undefined)
    .map(quote)
    .join('.');
  const [{ oid }] = await session.runAsClient<{ oid: number | null }>(
    `SELECT pg_catalog.to_regclass(${textOf(name)})::pg_catalog.oid AS oid`,
  );
  const rows = await session.run<{ index: string; isMarked: boolean }>(
    `WITH RECURSIVE tree (oid) AS (
       SELECT $1::oid UNION SELECT i.inhrelid FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid)
     SELECT indexrelid::text AS index, indisclustered AS "isMarked" FROM tree t JOIN pg_index ON indrelid = t.oid`,
    [oid],
  );
  return {
    indexes: rows.map(({ index }) => index),
    clustered: rows.filter(({ isMarked }) => isMarked).map(({ index }) => index),
  };
}

export async function restoreClustering(session: WorkSession, note: JobNote): Promise<void> {
  const indexes = listIn(note, 'indexes');
  if (indexes.length === 0) return;
  await session.run(
    `UPDATE pg_index SET indisclustered = NOT indisclustered
     WHERE indexrelid = ANY ($1::oid[]) AND indisclustered <> (indexrelid = ANY ($2::oid[]))`,
    [indexes, listIn(note, 'clustered')],
  );
}
