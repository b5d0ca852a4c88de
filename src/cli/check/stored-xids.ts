import type pg from 'pg';
import { SchemaModel } from '../../catalog/model/schema-model.ts';
import { loadParser } from '../../sql/text/parser.ts';
import { describeStoredXids, NO_STORED_XIDS, XID_RISK } from '../../sql/stored-xids.ts';
import { ok, warning, type CheckResult } from './result.ts';

/** Names the objects that store snapshots or transaction IDs, or that compare the two. */
export async function checkStoredXids(client: pg.Client, database: string): Promise<CheckResult[]> {
  // Another check reports a role that is no superuser.
  if ((await client.query<{ is_superuser: string }>('SHOW is_superuser')).rows[0].is_superuser !== 'on') return [];
  await loadParser();
  const { storedXids = NO_STORED_XIDS } = await new SchemaModel(client).open();
  const [title, objects] = [`transaction IDs in ${database}`, describeStoredXids(storedXids)];
  if (objects.length > 0) {
    const found = `${objects.join(', ')}: these store snapshots, or compare stored transaction IDs`;
    return [warning(title, found, `${XID_RISK} See docs/how-to/outbox.md.`)];
  }
  const tables = storedXids.idTables.join(', ');
  return tables === '' ? [] : [ok(title, `may be stored in ${tables}; no query may rely on their order`)];
}
