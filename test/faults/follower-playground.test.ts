import { expect, it, onTestFinished } from 'vitest';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { nodesCommand } from '../../src/cli/nodes.ts';
import { openClient } from '../support/clients.ts';
import { startCluster } from '../support/cluster.ts';
import { freeFirstPort } from '../support/free-ports.ts';
import { startWriters } from '../support/writers.ts';

it('a playground keeps changed roles at its next start, and gains a follower', async () => {
  const settings = { session: { drain_delay: '0s' } };
  const options = { nodes: 2, asSuperuser: true, firstPort: await freeFirstPort(4), settings };
  const first = await startCluster({ ...options, followers: 1 });
  let cluster = first;
  onTestFinished(() => cluster.end().then(() => first.stop()));
  const { dir } = await first.ready();
  const connect = (node: number) => openClient({ connectionString: cluster.node(node).uri }, { mayBeLost: true });
  const change = (node: number, how: string) =>
    nodesCommand(() => undefined).parseAsync([how, '--config', new PlaygroundDirectory(dir).node(node).config], {
      from: 'user',
    });
  const followersIn = (text: string) => [...text.matchAll(/node (\d).*\(follower\)$/gm)].map(([, id]) => Number(id));
  await expect.poll(() => followersIn(cluster.output)).toEqual([3]);

  const client = await connect(2);
  await client.query('CREATE TABLE t (id serial PRIMARY KEY)');
  const writers = startWriters([client], (one) => one.query('INSERT INTO t DEFAULT VALUES'));
  await change(3, 'promote');
  await change(1, 'demote');
  await writers.advance(3);
  await writers.stop();
  expect(followersIn(await cluster.dev('status'))).toEqual([1]);
  await cluster.end();

  cluster = await startCluster({ ...options, dir, followers: 2 });
  await cluster.ready();
  expect(followersIn(await cluster.dev('status'))).toEqual([1, 4]);
  const [member, ...followers] = await Promise.all([3, 1, 4].map(connect));
  await member.query('INSERT INTO t DEFAULT VALUES');
  for (const follower of followers)
    await expect.poll(async () => (await follower.query('TABLE t')).rowCount).toBe(writers.acknowledged + 1);
  await Promise.all([member, ...followers].map((one) => one.end()));
});
