/** A transaction can lock a row type without changing it, and thereby block the decoding of its own values. */
import { afterAll, describe, expect, it } from 'vitest';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { useCluster } from '../../support/fixture.ts';

describe.each(BOTH_VERSIONS)('$name', ({ postgresBin }) => {
  const c = useCluster({ nodes: 2, postgresBin });
  let number = 0;

  afterAll(() => c.expectSame());

  it.each([
    ['CREATE TYPE @ AS (a int)', 'ALTER TYPE @ DROP ATTRIBUTE IF EXISTS x'],
    ['CREATE TABLE @ (a int)', 'LOCK TABLE @'],
    ['CREATE TABLE @ (a int)', 'ALTER TABLE @ ADD IF NOT EXISTS a int'],
    ['CREATE TABLE @ (a int)', 'SAVEPOINT s; ALTER TABLE @ DROP CONSTRAINT IF EXISTS x'],
    ['CREATE TABLE @ (a int)', 'DO $$ BEGIN LOCK TABLE @; END $$'],
    ['CREATE VIEW @ AS SELECT 1 AS a', 'LOCK TABLE @'],
  ])('ends the deadlock after %s; %s', async (create, lock) => {
    const name = `type_${++number}`;
    const insert = `INSERT INTO ${name}_values VALUES (ROW(1))`;
    await c.on(2, `${create.replace('@', name)}; CREATE TABLE ${name}_values (v ${name})`);
    expect(await c.refusal(1, lock.replace('@', name), insert)).toMatchObject({ code: '0A000' });
    await c.on(1, insert);
    expect((await c.on(2, `TABLE ${name}_values`)).rowCount).toBe(1);
  });

  it("aborts a transaction whose lock blocks the decoding of another's rows", async () => {
    await c.on(2, 'CREATE TABLE shape (a int); CREATE TABLE shapes (v shape)');
    const [writer, locker] = [await c.connect(1), await c.connect(1)];
    await writer.query('BEGIN; INSERT INTO shapes VALUES (ROW(1))');
    await locker.query('BEGIN; DO $$ BEGIN LOCK TABLE shape; END $$');
    await writer.query('COMMIT');
    await expect(locker.query('COMMIT')).rejects.toMatchObject({ code: '40P01' });
  });
});
