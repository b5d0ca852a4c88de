import { setTimeout as sleep } from 'node:timers/promises';
import { median } from '../latency.ts';
import { beside, rate, repeated, timed } from './clients.ts';
import { createItems, itemOf, UPDATE_ITEM, type SizeWorkload } from './workload.ts';

const TABLES_PER_TENANT = 20;
const PAUSE_MS = 20;
/** The number of schema statements in one run. */
const CHANGES = 20;
const TEMPORARY_TABLE = ['CREATE TEMP TABLE scratch (n int) ON COMMIT DROP', UPDATE_ITEM];

/** Each table has a serial key, a unique column, and a foreign key to the previous table. */
const createTenant = (schema: string): string[] => [
  `CREATE SCHEMA ${schema}`,
  ...Array.from(
    { length: TABLES_PER_TENANT },
    (_, at) => `CREATE TABLE ${schema}.t${at} (id serial PRIMARY KEY, name text UNIQUE,
      parent int ${at === 0 ? '' : `REFERENCES ${schema}.t${at - 1}`}, created timestamptz DEFAULT now())`,
  ),
];

/** The median time of a small block, alone and while another node changes the schema, as the schema grows. */
export const schema: SizeWorkload = async function* (clients, { tables, seconds, repeats, warmUp }, target) {
  const [migrator, writer] = await clients.connectMany(2);
  const block = (): Promise<number> => clients.block(writer, [UPDATE_ITEM], itemOf(1));
  const tenants: number[] = [];

  async function measureOnce(run: number): Promise<number[]> {
    const table = `tenant${tenants.length - 1}.t${run % TABLES_PER_TENANT}`;
    const addColumn = (at: number): Promise<number> =>
      timed(() => migrator.query(`ALTER TABLE ${table} ADD c${run}_${at} int`));
    const useTemporary = (): Promise<number> => clients.block(migrator, TEMPORARY_TABLE, itemOf(0));
    await target.drain();
    const [, [alone]] = await beside(() => sleep(1000 * seconds), [block], PAUSE_MS);
    const [, [temporary]] = await beside(() => repeated(CHANGES, useTemporary), [block], PAUSE_MS);
    const [changes, [altered]] = await beside(() => repeated(CHANGES, addColumn), [block], PAUSE_MS);
    return [median(alone), median(altered), median(altered) / median(alone), median(temporary), median(changes)];
  }

  await migrator.query(createItems('item', 2));
  await rate(warmUp, [block]);
  yield ['tables', 'block, ms', 'beside ALTER', 'ratio', 'beside temporary tables', 'ADD COLUMN', '20 new tables'];
  for (const count of tables) {
    do tenants.push(await clients.block(migrator, createTenant(`tenant${tenants.length}`)));
    while (tenants.length * TABLES_PER_TENANT < count);
    const runs = await repeated(repeats, measureOnce);
    const figures = [...runs[0].map((_, column) => runs.map((run) => run[column])), tenants.slice(-repeats)];
    yield [String(tenants.length * TABLES_PER_TENANT), ...figures.map((values) => median(values).toFixed(1))];
  }
};
