import { expect, it } from 'vitest';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { loadConfig } from '../../src/config/load.ts';
import { useDatabase } from '../support/fixture.ts';

const c = useDatabase();

it('a test cluster has the default settings', () => {
  expect(loadConfig(new PlaygroundDirectory(c.cluster.dir).node(1).config)).toMatchObject({
    guard: 'on',
    admin: { join: 'automatic' },
    session: { drainTimeout: 60_000, readmissionTimeout: 5000, storedTransactionIds: 'refuse' },
  });
});

it('a shared database has the common extensions', async () => {
  const names = await c.rows('SELECT extname FROM pg_extension ORDER BY 1');
  expect(names.flat()).toEqual(['citext', 'hstore', 'pg_trgm', 'pgcrypto', 'plpgsql']);
});
