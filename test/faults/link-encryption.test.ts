import { expect, it, onTestFailed, onTestFinished } from 'vitest';
import { fetchWelcome } from '../../src/cli/join/members.ts';
import { joinToken } from '../../src/features/join/welcome.ts';
import { Machine, SECRET, startAll } from '../support/machine.ts';
import { recordingRelay } from '../support/recording-relay.ts';
import { waitFor } from '../support/wait-for.ts';

const TEXT = 'a confidential value';
const TABLE = 'confidential_table';

it('sends no row, name or verifier in clear text with the default settings', async () => {
  const all = await Promise.all([1, 2, 3].map(() => Machine.create()));
  const [one, two, three] = all;
  onTestFinished(async () => {
    await Promise.all(all.map((machine) => machine.remove()));
  });
  onTestFailed(() => console.log(all.map(({ log }) => log.slice(-3000)).join('\n')));
  await Promise.all(all.map((machine) => machine.install()));
  const relays = await Promise.all(all.map(({ port }) => recordingRelay(port + 1)));
  const nodes = relays.map(({ host, port }, i) => ({ id: i + 1, peer: { host, port } }));
  for (const machine of all) machine.configure(all, { nodes, reclone: machine.control });
  await startAll(all);
  const insert = (rows: number) =>
    one.values(`INSERT INTO ${TABLE} (v) SELECT '${TEXT}' FROM generate_series(1, ${rows})`);

  // Small transactions use the control link, and large ones the bulk link.
  await one.values(`CREATE TABLE ${TABLE} (id serial PRIMARY KEY, v text)`);
  await one.values(`CREATE ROLE ann PASSWORD 'hers'`);
  await insert(1);
  await insert(20_000);
  // A returning node fetches the history.
  await three.stopProxy();
  await waitFor('the others write', () => insert(1));
  await startAll([three]);
  // A node takes a copy.
  await two.pgmm('reclone', '--wait');
  // Commands have links of their own.
  expect(await one.pgmm('verify')).toContain('the same on node 1, node 2, node 3');
  const admin = await recordingRelay(one.port + 2);
  expect(await fetchWelcome(`http://${admin.host}:${admin.port}`, joinToken(SECRET))).toMatchObject({ secret: SECRET });

  const recorded = Buffer.concat([...relays, admin].map((relay) => relay.recorded()));
  const secrets = [TEXT, TABLE, 'SCRAM-SHA-256$', SECRET, '"operation"'];
  expect(secrets.filter((text) => recorded.includes(text))).toEqual([]);
  for (const kind of ['control', 'bulk', 'command']) expect(recorded.includes(`"kind":"${kind}"`)).toBe(true);
  expect(recorded.length).toBeGreaterThan(20_000 * TEXT.length);
  expect(await one.pgmm('status')).toContain('node 2 encrypted, node 3 encrypted');
});
