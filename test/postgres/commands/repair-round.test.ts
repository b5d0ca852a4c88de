import { afterAll, beforeAll, expect, it } from 'vitest';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { Round } from '../../../src/features/repair/round.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { waitFor } from '../../support/wait-for.ts';

let server: TestPostgres;

beforeAll(async () => {
  server = await startPostgres({ settings: { synchronous_standby_names: 'absent', synchronous_commit: 'local' } });
});
afterAll(() => server.stop());

it('does not begin a comparison while an earlier commit waits for a synchronous standby', async () => {
  const { host, port } = server;
  const client = new ControlClient({ host, port, user: 'postgres', database: 'postgres', applicationName: 'test' });
  const [writer] = await Promise.all([server.connect(), client.connect()]);
  const waiting = `FROM pg_stat_activity WHERE wait_event = 'SyncRep'`;
  const commit = writer.query('SET synchronous_commit = on; CREATE TABLE t ()');
  await waitFor('the commit waits', async () => (await client.ask(`SELECT ${waiting}`)).rows.length === 1);
  await expect(Round.begin(client)).rejects.toThrow('is waiting for a synchronous standby');
  await client.ask(`SELECT pg_cancel_backend(pid) ${waiting}`);
  await commit;
  await expect(Round.begin(client)).resolves.toBeInstanceOf(Round);
  await Promise.all([writer.end(), client.end()]);
});
