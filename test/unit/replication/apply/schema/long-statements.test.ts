import { afterEach, beforeAll, expect, it, vi } from 'vitest';
import { DdlMessages } from '../../../../../src/catalog/ddl-message.ts';
import { SignedStatements } from '../../../../../src/replication/apply/schema/signed-statements.ts';
import type { Gid } from '../../../../../src/runtime/ids.ts';
import { loadParser } from '../../../../../src/sql/text/parser.ts';
import { watchMainThread } from '../../../../support/main-thread.ts';

const GID = 'gid' as Gid;
const SESSION = { role: 'r', sessionRole: 'r', settings: {} };
const FILL = `CREATE TABLE t AS VALUES ${Array.from({ length: 5000 }, (_, n) => `(${n})`).join()}`;
const signed = new SignedStatements(
  { signing: 's', accepted: ['s'], known: ['s'], retiredAt: () => undefined, forUndecided: () => ['s'] },
  () => undefined,
);
const nested = (sql: string): Buffer =>
  Buffer.from(JSON.stringify({ ...SESSION, tag: 'ANY', number: 0, stack: `SQL statement "${sql}"` }));

beforeAll(loadParser);
afterEach(() => void vi.restoreAllMocks());

it.each([
  [
    'top-level',
    () => signed.ddl(GID, Buffer.from(new DdlMessages('s').encode(GID, 0, { ...SESSION, statement: FILL })), 0, false),
  ],
  ['nested', () => signed.nestedDdl(GID, nested(FILL), 0, false)],
])('a replay parses a long %s statement in another thread', async (_, read) => {
  const longest = watchMainThread();
  expect((await read()).statements.join()).toContain('(4999) WITH NO DATA');
  expect(longest()).toEqual({ parsed: 0, scanned: 0 });
});

it('a long nested statement beyond the limits keeps its error', async () => {
  const refused = signed.nestedDdl(GID, nested(`${FILL}${',(1)'.repeat(70_000)}`), 0, false);
  await expect(refused).rejects.toMatchObject({ name: 'PgError', sqlstate: '54000' });
});
