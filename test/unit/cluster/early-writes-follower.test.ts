import { expect, it, onTestFinished, vi } from 'vitest';
import type { LocalData } from '../../../src/cluster/local-data.ts';
import type { ClusterNode } from '../../../src/cluster/node.ts';
import { parseConfig } from '../../../src/config/load.ts';
import { createEarlyWrites } from '../../../src/proxy/reclone-parts.ts';
import { lsn } from '../../../src/runtime/ids.ts';
import { createLogger } from '../../../src/runtime/log.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

const WRITE = { database: 'app', xid: 7, tables: ['t'], at: '2030-01-01T00:00:00Z' };
const MEMBER = { id: 1, peer: { host: 'node1', port: 1 } };
const FOLLOWER = { id: 2, peer: { host: 'node2', port: 1 }, follower: true };

function start(nodes: readonly object[]) {
  const directory = makeTempDir('early-writes');
  onTestFinished(() => removeTempDir(directory));
  const configOf = (list: readonly object[]) =>
    parseConfig(
      JSON.stringify({ node: 1, cluster: { name: 'c', secret: 'x'.repeat(16) }, data_dir: directory, nodes: list }),
      'f',
    );
  const config = configOf(nodes);
  const beat = { isFollower: true, epoch: 0, postgres: false };
  const node = { core: { logState: { members: new Map([[1, 1]]) } }, lastHeartbeatOf: () => beat };
  const reportBypass = vi.fn();
  const early = createEarlyWrites(config, createLogger('silent'), {
    node: () => node as unknown as ClusterNode,
    data: () => ({ reportBypass }) as unknown as LocalData,
  });
  const addFollower = () => Object.assign(config, { followers: configOf([MEMBER, FOLLOWER]).followers });
  return { early, beat, reportBypass, addFollower };
}

it('accepts no direct write on an only member that starts with a follower', () => {
  expect(start([MEMBER, FOLLOWER]).early.accept(WRITE, lsn(1n))).toBe(false);
});

it('reports the direct writes of an only member when a follower has data that the member has not sent', () => {
  const { early, beat, reportBypass, addFollower } = start([MEMBER]);
  expect(early.accept(WRITE, lsn(1n))).toBe(true);
  addFollower();
  early.poll();
  expect(reportBypass).not.toHaveBeenCalled();
  beat.postgres = true;
  early.poll();
  expect(reportBypass.mock.calls).toEqual([['app', 7, ['t']]]);
});
