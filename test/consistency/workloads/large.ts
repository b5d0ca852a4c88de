/** Workloads whose transactions are large enough to be streamed and spooled, or change the schema. */
import type { Rng } from '../../sim/rng.ts';
import { Ledger } from '../ledger.ts';
import { always, type WorkloadKind } from './workload.ts';

/** Inserts pages between random savepoint commands. Returns the statements, and the pages that they leave. */
function drawDocument(rng: Rng): { statements: ((id: number) => string)[]; pages: string[] } {
  const statements: ((id: number) => string)[] = [];
  const pages: string[] = [];
  const savepoints: number[] = [];
  for (let page = 0; page < 6; page++) {
    // PostgreSQL spills the largest size to disk before it streams it.
    const bytes = page === 0 ? 1_500_000 : rng.chance(0.03) ? 9_000_000 : rng.pick([1, 3000, 96_000]);
    statements.push((id) => `INSERT INTO document VALUES (${id}, ${page}, repeat('${page}', ${bytes}))`);
    pages.push(`${page}:${bytes}`);
    const command = savepoints.length === 0 ? 'SAVEPOINT' : rng.pick(['SAVEPOINT', 'RELEASE', 'ROLLBACK TO']);
    statements.push(() => `${command} s; NOTIFY document`);
    if (command === 'SAVEPOINT') savepoints.push(pages.length);
    else if (command === 'RELEASE') savepoints.pop();
    else pages.length = savepoints.at(-1)!;
  }
  return { statements, pages };
}

/** `meanwhile` runs while a transaction is open on that node, after its first large value. */
export const documents = (meanwhile: (node: number) => Promise<void>): WorkloadKind => ({
  name: 'documents',
  schema: [
    'CREATE TABLE document (id int, page int, body text, PRIMARY KEY (id, page))',
    'ALTER TABLE document ALTER body SET STORAGE EXTERNAL',
  ],
  forbids: always,
  create: () => {
    const ledger = new Ledger();
    return {
      step: async (session, rng) => {
        const { statements, pages } = drawDocument(rng);
        await ledger.write(session, pages.join(), async (client, id) => {
          for (const [i, statement] of statements.entries()) {
            await client.query(statement(id));
            if (i === 0) await meanwhile(session.node);
          }
        });
      },
      finish: (nodes) =>
        ledger.check(
          nodes,
          `SELECT id, string_agg(concat(page, ':', octet_length(body),
             CASE WHEN body <> repeat(page::text, octet_length(body)) THEN ' damaged' END),
             ',' ORDER BY page) AS content
           FROM document GROUP BY id`,
        ),
    };
  },
});

/** Inserts many small rows, updates a tenth of them and deletes another tenth. */
export const batches: WorkloadKind = {
  name: 'batches',
  schema: ['CREATE TABLE batch (id int, n int, amount int, PRIMARY KEY (id, n))'],
  forbids: always,
  create: () => {
    const ledger = new Ledger();
    return {
      step: async (session, rng) => {
        const tenth = 500 + rng.below(1000);
        await ledger.write(session, `${9 * tenth} rows, sum ${11 * tenth}`, async (client, id) => {
          await client.query('INSERT INTO batch SELECT $1, generate_series(1, $2), 1', [id, 10 * tenth]);
          await client.query('UPDATE batch SET amount = 3 WHERE id = $1 AND n % 10 = 0', [id]);
          await client.query('DELETE FROM batch WHERE id = $1 AND n % 10 = 1', [id]);
        });
      },
      finish: (nodes) =>
        ledger.check(nodes, `SELECT id, count(*) || ' rows, sum ' || sum(amount) AS content FROM batch GROUP BY id`),
    };
  },
};

/** Adds a column, fills it and indexes it. */
export const migrations: WorkloadKind = {
  name: 'migrations',
  schema: ['CREATE TABLE migrated (k serial PRIMARY KEY)', 'INSERT INTO migrated SELECT FROM generate_series(1, 100)'],
  forbids: always,
  create: () => {
    const ledger = new Ledger();
    return {
      step: async (session) => {
        await ledger.write(session, '5050 indexed', async (client, id) => {
          await client.query(`ALTER TABLE migrated ADD c${id} int NOT NULL DEFAULT 0`);
          await client.query(`UPDATE migrated SET c${id} = 1 + k % 100`);
          await client.query(`CREATE INDEX ON migrated (c${id})`);
        });
      },
      finish: (nodes) =>
        ledger.check(
          nodes,
          `SELECT substr(key, 2)::int AS id, concat(sum(value::int),
             CASE WHEN to_regclass(format('migrated_%s_idx', key)) IS NOT NULL THEN ' indexed' END) AS content
           FROM migrated m, jsonb_each_text(to_jsonb(m) - 'k') GROUP BY key`,
        ),
    };
  },
};
