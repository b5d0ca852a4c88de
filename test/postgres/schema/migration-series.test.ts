import { expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';

const c = useCluster({ nodes: 2 });

const WRITE = 'UPDATE other SET n = n + 1';
/** These take a row lock and a table lock in both orders. */
const BLOCKS = [[WRITE], [WRITE, 'SELECT FROM v', 'INSERT INTO t DEFAULT VALUES'], ['SELECT FROM t', WRITE]];

it('a series of migrations ends beside transactions that wait for each other', async () => {
  await c.on(
    1,
    `CREATE TABLE other (id int PRIMARY KEY, n int); INSERT INTO other VALUES (1, 0);
     CREATE TABLE t (id uuid PRIMARY KEY DEFAULT gen_random_uuid()); CREATE VIEW v AS SELECT id FROM t`,
  );
  let committed = 0;
  const writers = await c.writers([1, 2, 2, 2], async (client, n) => {
    for (const one of ['BEGIN', ...BLOCKS[n % BLOCKS.length], 'COMMIT']) await client.query(one);
    committed++;
  });
  for (let n = 0; n < 10; n++) {
    await c.on(1 + (n % 2), `ALTER TABLE t ADD s${n} int`);
    await writers.advance(2);
  }
  await writers.stop();
  expect(await c.rows('SELECT n FROM other')).toEqual([[String(committed)]]);
  await c.expectSame();
});
