import pino from 'pino';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { Donor } from '../../../src/cluster/donor.ts';
import { LocalData } from '../../../src/cluster/local-data.ts';
import { ClusterNode } from '../../../src/cluster/node.ts';
import type { Replica } from '../../../src/cluster/ports.ts';
import type { BulkMessage, PeerMessage } from '../../../src/cluster/messages.ts';
import { encodeCommand } from '../../../src/commit/log-codec.ts';
import { formatGid } from '../../../src/commit/gid.ts';
import { CommitProgress } from '../../../src/commit/core/commit-progress.ts';
import { logIndex, nodeId, type Epoch, type NodeId } from '../../../src/runtime/ids.ts';

const [self, peer] = [nodeId(1), nodeId(2)];

/** Stands for a dependency that no test reaches. */
const unused = (): never => ({}) as never;

/** Creates one node of a two-node cluster. Its dependencies are fakes that record their calls in `done`. */
function setUp() {
  const done: unknown[][] = [];
  const note =
    (what: string) =>
    (...details: unknown[]) =>
      void done.push([what, ...details]);
  const log = pino({ level: 'silent' });
  const replica: Replica = {
    problem: undefined,
    unready: new Map(),
    databases: [],
    requests: { commit: unused(), apply: note('apply'), cancelApply: unused(), rollbackPrepared: unused() },
    recover: unused(),
    abortBackend: unused(),
    lockWaits: unused(),
    openLocks: unused(),
    lockSchema: unused(),
    resolveLocks: unused(),
    tableUsers: unused(),
    standIns: { hold: unused(), drop: unused(), gidOf: unused() },
    offers: { onConfirmed: unused(), endHeadStarts: unused() },
    headStarts: {
      onOffer: unused(),
      onWithdrawn: unused(),
      onLinkDown: () => undefined,
      edition: 0,
      free: unused(),
    },
    readChanges: unused(),
    expectWrite: unused(),
    beforePrepare: unused(),
    registerUnprepared: unused(),
    flushUnprepared: unused(),
    unregisterUnprepared: unused(),
    confirmUnprepared: unused(),
    notificationsOf: unused(),
    release: () => undefined,
    history: { read: () => Promise.resolve({ pieces: [], end: true }) },
  };
  const broadcast = vi.fn();
  const links = {
    send: () => true,
    broadcast,
    sendBulk: (to: NodeId, message: BulkMessage) => {
      note('bulk')(to, message);
      return Promise.resolve(true);
    },
  };
  const node: ClusterNode = new ClusterNode({
    settings: {
      self,
      nodes: [self, peer],
      voters: [self, peer],
      heartbeatTimeout: 1000,
      voteTimeout: 10_000,
      decisionTimeout: 15_000,
      lease: { slice: 40, patience: 1000 },
      resendAfter: 500,
      minimumMembers: 1,
    },
    lastIndex: logIndex(0),
    heartbeatInterval: 1000,
    log,
    links,
    persistVotingRight: () => Promise.resolve(),
    observer: { membership: note('membership'), leader: () => undefined },
    raft: {
      propose: () => undefined,
      receive: unused(),
      decided: logIndex(0),
      transferLeadership: () => undefined,
      readIndex: () => Promise.resolve(logIndex(0)),
      grantVotingRight: unused(),
    },
    outcomes: { onApplied: () => undefined } as never,
    donor: new Donor({ self, replica, cloneServer: unused(), sendBulk: links.sendBulk }),
    data: new LocalData({
      node: () => node,
      self,
      replica: () => replica,
      links,
      log,
      fetchTimeout: 1000,
      history: unused(),
      cloneClient: unused(),
      earlyWrites: { accept: () => false, copyMark: undefined },
      catchUp: unused(),
      commits: unused(),
      observer: unused(),
      bypasses: { isEmpty: true, add: unused(), addUnseen: unused() },
      checkJobs: unused(),
      checkSequences: () => undefined,
      needed: () => undefined,
      lineage: () => undefined,
    }),
  });
  return { node, done, broadcast };
}

/** Lets the callbacks of settled promises run. */
const settle = () => new Promise<void>((resolve) => setImmediate(resolve));

describe('a node to which a transaction is announced', () => {
  const gid = formatGid({ cluster: 'test', node: peer, epoch: 1 as Epoch, sequence: 1, clock: 1 });
  const announce = (text: string): PeerMessage => {
    return { t: 'announce', gid, database: 'app', dependsOn: logIndex(0), data: Buffer.from(text) };
  };

  it('discards changes that it cannot use yet, and replays those of a later announcement', () => {
    const { node, done } = setUp();
    node.onMessage(peer, announce('while it is no member'));
    node.onPostgres({
      type: 'postgres-up',
      committed: logIndex(0),
      progress: new CommitProgress([]),
      prepared: new Map(),
    });
    node.onLeadership({ role: 'follower', leader: peer, term: 1, ready: true });
    node.start();
    node.stop();
    expect(node.core.state).toBe('joining');
    node.onMessage(peer, announce('while it joins'));
    expect(done).toEqual([['apply', gid, 'app', { type: 'inline', data: Buffer.from('while it joins') }]]);
  });
});

describe('a node whose timers are late', () => {
  it('sends heartbeats while it handles events, until it is stopped', () => {
    const clock = vi.spyOn(performance, 'now').mockReturnValue(0);
    onTestFinished(() => clock.mockRestore());
    const { node, broadcast } = setUp();
    const beatsAt = (now: number) => {
      clock.mockReturnValue(now);
      node.step({ type: 'wake' });
      return broadcast.mock.calls.length;
    };
    node.start();
    const running = [1999, 2000, 2001, 4000].map(beatsAt);
    node.stop();
    expect([...running, beatsAt(9000)]).toEqual([1, 2, 2, 3, 3]);
  });
});

describe('a node that handles an event', () => {
  it('gives its core the time, and the time for which the event loop has been idle', () => {
    const clock = vi.spyOn(performance, 'now').mockReturnValue(700);
    const timing = vi.spyOn(performance, 'nodeTiming', 'get').mockReturnValue({ idleTime: 300 } as never);
    onTestFinished(() => [clock, timing].forEach((spy) => spy.mockRestore()));
    const { node } = setUp();
    const step = vi.spyOn(node.core, 'step');
    node.step({ type: 'wake' });
    expect(step.mock.calls).toEqual([[{ type: 'wake' }, 700, 300]]);
  });
});

describe('a node that reads the log', () => {
  it('reports admissions and exclusions with their reasons', () => {
    const { node, done } = setUp();
    const admit = { type: 'admit', node: peer, previous: 0 as Epoch, time: 5 } as const;
    const exclude = { type: 'exclude', node: peer, epoch: 1 as Epoch, reason: 'silent', time: 6 } as const;
    node.onEntries(
      [admit, exclude].map((command, i) => ({ index: logIndex(i + 1), term: 1, payload: encodeCommand(command) })),
    );
    expect(done).toMatchObject([
      ['membership', admit],
      ['membership', exclude],
    ]);
  });
});

describe('a node as a donor', () => {
  const request: PeerMessage = {
    t: 'history',
    id: 7,
    database: 'app',
    after: logIndex(3),
    limit: 1000,
    headersOnly: false,
    fresh: false,
  };

  it('sends a peer its history over the bulk link', async () => {
    const { node, done } = setUp();
    node.onMessage(peer, request);
    await settle();
    expect(done).toEqual([['bulk', peer, { id: 7, pieces: [], end: true }]]);
  });
});
