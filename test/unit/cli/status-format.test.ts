import { expect, it } from 'vitest';
import type { ClusterStatus } from '../../../src/admin/status.ts';
import { diagnose } from '../../../src/admin/diagnosis/diagnose.ts';
import { formatStatus as format } from '../../../src/cli/status/format.ts';
import { follower, FOLLOWING, HEALTHY } from '../admin/statuses.ts';

const formatStatus = (status: ClusterStatus): string[] => format({ ...status, findings: diagnose(status) });

const STATUS: ClusterStatus = {
  ...HEALTHY,
  cluster: 'app',
  nodes: [{ id: 1, state: 'member', epoch: 1, reachable: true, committed: 9, lag: 0, client: null }],
  postgres: { state: 'up', version: null, address: '/run:5432' },
};

it('shows whether a witness is reachable, outside the table of members', () => {
  const lines = (reachable: boolean) => formatStatus({ ...STATUS, witnesses: [{ id: 3, reachable }] });
  expect(lines(true)).toContain('  witness        node 3, reachable');
  expect(lines(false)).toContain('  witness        node 3, unreachable');
  expect(formatStatus(STATUS).join('\n')).not.toContain('witness');
});

it('says which links are encrypted, and whose certificate would be refused', () => {
  const problem = 'the certificate of node 3 has expired';
  const links = [
    { id: 2, encrypted: false, problem: null },
    { id: 3, encrypted: true, problem },
  ];
  const lines = formatStatus({ ...STATUS, links });
  expect(lines).toContain('  links          node 2 unencrypted, node 3 encrypted');
  expect(lines).toContain(`  links          ${problem}`);
});

it('does not report PostgreSQL as down on a witness', () => {
  expect(formatStatus(STATUS)).toContain('  PostgreSQL     up (/run:5432), 3 clients');
  const none = { ...STATUS, postgres: { state: 'down', version: null, address: 'none' } } as const;
  expect(formatStatus(none)).toContain('  PostgreSQL     none');
});

it('names a node whose older proxy has security gaps', () => {
  const added = formatStatus({ ...STATUS, insecurePeers: [2] }).filter((line) => !formatStatus(STATUS).includes(line));
  expect(added).toEqual([
    '  security       node 2 runs an older proxy with known gaps: upgrade it',
    '  WARNING        Node 2 runs an older proxy with known security gaps [old-proxy]',
    expect.stringContaining('to do          Upgrade pgmm on node 2.'),
  ]);
});

it('shows the build, and the protocol versions of the cluster and of each node', () => {
  const build = { version: '0.9.0', commit: '1234abcd', protocolVersion: 17, clusterProtocolVersion: 16 };
  const lines = formatStatus({ ...STATUS, ...build, nodes: [{ ...STATUS.nodes[0], protocolVersion: 16 }] });
  expect(lines).toContain('  pgmm           0.9.0 (commit 1234abcd, protocol 17); the cluster uses protocol 16');
  expect(lines.join('\n')).toMatch(/pgmm +protocol .*\n.* \? +16 /);
});

it('shows the progress of large transactions', () => {
  const common = { database: 'app', bytes: 50e6, gid: null, xid: null, unreadWal: null, fetched: [] };
  const largeTransactions = [
    { ...common, state: 'decoding', xid: 750, unreadWal: 9e6 },
    { ...common, state: 'sending', gid: 'g', fetched: [{ node: 2, bytes: 20e6 }] },
  ] as const;
  expect(formatStatus({ ...STATUS, largeTransactions }).filter((line) => line.includes('large'))).toEqual([
    '  large          transaction 750 (database app): decoding, 50 MB; 9 MB of WAL to read',
    '  large          transaction g (database app): sending, 50 MB; node 2 has 20 MB',
  ]);
});

it('lists the followers with their lag, outside the headcount', () => {
  const followers = [
    follower(4),
    follower(5, { ready: false, lagMs: 90_000 }),
    follower(6, { reachable: false, ready: false, lagMs: null }),
  ];
  const text = formatStatus({ ...STATUS, role: 'follower', followers }).join('\n');
  expect(text).toContain('(1 of 1 node): accepts writes\n  decision log   voter, term 4');
  expect(text).toMatch(/ 4 +follower, ready +- +yes +7 +2 \(12 ms\) /);
  expect(text).toMatch(/ 5 +follower, not ready +- +yes +7 +2 \(90 s\) /);
  expect(text).toMatch(/ 6 +follower +- +no +\? +\? /);
});

it('says that the node is a follower, and why it is not ready', () => {
  expect(formatStatus(FOLLOWING).slice(0, 2)).toEqual([
    'node 4 of cluster "dev" (3 of 3 nodes): is a follower, and serves reads',
    '  decision log   no vote, term 4, node 1 leads; 9 entries decided',
  ]);
  expect(formatStatus({ ...FOLLOWING, notFollowing: ['its lag exceeds follower.max_lag'] })[0]).toMatch(
    /is a follower, and is not ready for readers: The data of follower 4 may be too old$/,
  );
});
