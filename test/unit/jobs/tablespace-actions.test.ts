import { beforeAll, expect, it, vi } from 'vitest';
import type { JobCommand } from '../../../src/features/jobs/job.ts';
import { createTablespace } from '../../../src/features/jobs/tablespace-actions.ts';
import type { WorkSession } from '../../../src/features/jobs/work-session.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';

beforeAll(() => loadParser());

it.each([
  ['fast', `'/there'`],
  ['location', `E'/there'`],
  ['fast OWNER location', '$$/there$$'],
])("CREATE TABLESPACE %s LOCATION %s gets this node's directory", async (head, location) => {
  const runAsClient = vi.fn();
  const session = { server: { locationOf: () => '/here' }, runAsClient } as unknown as WorkSession;
  const command = { statement: `CREATE TABLESPACE ${head} LOCATION ${location}`, job: { shared: {} } } as JobCommand;
  await createTablespace.run(session, command, {}, false);
  expect(runAsClient).toHaveBeenCalledWith(`CREATE TABLESPACE ${head} LOCATION '/here'`);
});
