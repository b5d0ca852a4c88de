import { expect, it, onTestFinished } from 'vitest';
import type { JobCommand } from '../../../src/features/jobs/job.ts';
import { dropTablespace } from '../../../src/features/jobs/tablespace-actions.ts';
import type { WorkSession } from '../../../src/features/jobs/work-session.ts';
import { startPostgres } from '../../support/postgres.ts';

it('undoing DROP TABLESPACE restores an empty ACL in a form that PostgreSQL accepts', async () => {
  const server = await startPostgres({ settings: { fsync: 'off', allow_in_place_tablespaces: 'on' } });
  onTestFinished(() => server.stop());
  const client = await server.connect();
  const run = async (sql: string, values?: unknown[]) => (await client.query<object>(sql, values)).rows;
  const command = { job: { shared: { name: 'closed' } } } as JobCommand;
  const found = JSON.stringify({ location: '', owner: 'pg_monitor', options: null, acl: '{}' });
  await dropTablespace.undo({ run } as unknown as WorkSession, command, { found }, []);
  expect(await run(`SELECT has_tablespace_privilege('pg_monitor', 'closed', 'CREATE') AS has`)).toEqual([
    { has: false },
  ]);
});
