import net from 'node:net';
import { once } from 'node:events';
import pino from 'pino';
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { LinkSecrets } from '../../../src/cluster/links/link-secrets.ts';
import { greet, receive, type LinkKind } from '../../../src/cluster/links/handshake.ts';
import { PeerLinks, type Address } from '../../../src/cluster/links/peer-links.ts';
import { PeerLogs, type PresentedLog } from '../../../src/cluster/identity/peer-logs.ts';
import type { PeerMessage } from '../../../src/cluster/messages.ts';
import { nodeId, logIndex, type Gid, type LogIndex, type NodeId } from '../../../src/runtime/ids.ts';
import { freePort } from '../../support/free-ports.ts';
import { waitFor } from '../../support/wait-for.ts';
import { onlySecret } from '../../support/secrets.ts';

const [one, two] = [nodeId(1), nodeId(2)];
const KEEPALIVE = { idle: 10_000, interval: 1000, count: 3, userTimeout: 10_000 };

describe('the links between two nodes', () => {
  const open: PeerLinks[] = [];
  afterEach(() => Promise.all(open.splice(0).map((links) => links.stop())));

  interface Setting {
    readonly secret?: string;
    /** The port to listen on, if it differs from the port in the peers' configuration. */
    readonly port?: number;
  }

  /** Opens a connection to node 1, and authenticates as node 2. */
  async function connectTo({ port }: End, kind: LinkKind): Promise<net.Socket> {
    const socket = net.connect({ host: '127.0.0.1', port });
    socket.on('error', () => undefined);
    await once(socket, 'connect');
    const log = { name: 'b', last: logIndex(0) };
    return (await greet(socket, 'secret', { cluster: 'test', node: 2, to: 1, kind }, () => log)).socket;
  }

  async function pair(): Promise<(self: 1 | 2, log: PresentedLog, logs: PeerLogs, setting?: Setting) => Promise<End>> {
    const [a, b] = [await freePort(), await freePort()];
    const address = (port: number) => ({ host: '127.0.0.1', port });
    const peers = new Map([
      [one, address(a)],
      [two, address(b)],
    ]);
    return async (self, log, peerLogs, { secret = 'secret', port } = {}) => {
      const wentBack: LogIndex[] = [];
      const heard: string[] = [];
      const stopped: NodeId[] = [];
      const warnings: string[] = [];
      const listen = port === undefined ? peers.get(nodeId(self))! : address(port);
      const links = new PeerLinks({
        self: nodeId(self),
        cluster: 'test',
        secrets: new LinkSecrets(onlySecret(secret)),
        listen,
        peers,
        keepalive: KEEPALIVE,
        silence: 60_000,
        log: pino({ level: 'warn' }, { write: (line) => warnings.push(line) }),
        peerLogs,
        ownLog: () => log,
        onMessage: (_from, message) => heard.push(message.t),
        onBulk: () => undefined,
        onUp: () => undefined,
        onDown: () => undefined,
        onStopped: (peer) => stopped.push(peer),
        onWentBack: (had) => wentBack.push(had),
      });
      open.push(links);
      await links.start();
      return { links, peers, port: listen.port, wentBack, heard, stopped, warnings };
    };
  }

  it('refuse a node whose log is shorter than its peer recorded, and report the recorded index', async () => {
    const start = await pair();
    const logs = new PeerLogs({ 2: { log: 'b', decided: logIndex(50), former: [] } });
    const first = await start(1, { name: 'a', last: logIndex(60) }, logs);
    const second = await start(2, { name: 'b', last: logIndex(49) }, new PeerLogs());
    await waitFor('node 2 hears of it again and again', () => {
      second.links.send(one, { t: 'committed', index: logIndex(1) });
      return second.wentBack.length > 5;
    });
    expect(new Set(second.wentBack)).toEqual(new Set([50]));
    expect(first.warnings.filter((line) => line.includes('peer refused'))).toHaveLength(1);
    await waitFor('node 1 reaches node 2', () => first.links.send(two, { t: 'committed', index: logIndex(1) }));
    await waitFor('node 2 hears node 1', () => second.heard.includes('committed'));
    expect(first.heard).toEqual([]);
    expect(first.wentBack).toEqual([]);
  });

  it.each([undefined, 3])(
    'refuse a process whose heartbeat has security level %s, until it is replaced',
    async (security) => {
      const start = await pair();
      const first = await start(1, { name: 'a', last: logIndex(0) }, new PeerLogs());
      const second = await start(2, { name: 'b', last: logIndex(0) }, new PeerLogs());
      await waitFor('both links are up', () => first.links.isUp(two) && second.links.isUp(one));
      second.links.broadcast({ t: 'beat', clock: 1, committed: 0, epoch: 0, postgres: true, security } as PeerMessage);
      const reason = 'node 2 runs a release before 0.10: upgrade all proxies to 0.10 first, or stop them all';
      await expect.poll(() => second.warnings.join()).toContain(`refused by node 1: ${reason}`);
      await expect.poll(() => first.links.failedHandshake(two)?.value).toBe('refused');
      expect(first.warnings.join()).toContain(`peer link: ${reason}`);
      expect([first.links.isUp(two), first.heard]).toEqual([false, []]);

      await open.pop()!.stop();
      const upgraded = await start(2, { name: 'b', last: logIndex(0) }, new PeerLogs());
      await waitFor('both links are up again', () => first.links.isUp(two) && upgraded.links.isUp(one));
    },
  );

  it('write a broadcast before the event-loop iteration ends', async () => {
    const start = await pair();
    const first = await start(1, { name: 'a', last: logIndex(0) }, new PeerLogs());
    const second = await start(2, { name: 'b', last: logIndex(0) }, new PeerLogs());
    await waitFor('both links are up', () => first.links.isUp(two) && second.links.isUp(one));
    vi.useFakeTimers({ toFake: ['setImmediate'] });
    onTestFinished(() => void vi.useRealTimers());
    first.links.broadcast({ t: 'committed', index: logIndex(1) });
    await waitFor('node 2 hears node 1', () => second.heard.length > 0);
    expect(second.heard).toEqual(['committed']);
  });

  it('report a peer as stopped only when its connection has ended and its port refuses', async () => {
    const start = await pair();
    const first = await start(1, { name: 'a', last: logIndex(0) }, new PeerLogs());
    const second = await start(2, { name: 'b', last: logIndex(0) }, new PeerLogs());
    await waitFor('both links are up', () => first.links.isUp(two) && second.links.isUp(one));
    expect(first.stopped).toEqual([]);

    const closed = { host: '127.0.0.1', port: await freePort() };
    const dialled = vi.spyOn(net, 'connect');
    const attempts = () => dialled.mock.calls.filter(([to]) => (to as unknown as Address).port === closed.port).length;
    await open.pop()!.stop();
    await waitFor('node 2 is reported again and again', () => first.stopped.length > 1);
    expect(new Set(first.stopped)).toEqual(new Set([two]));
    // Only the direction from node 1 is refused.
    const socket = await connectTo(first, 'control');
    first.links.updatePeers([{ id: two, peer: closed }]);
    await waitFor('node 1 is refused', () => attempts() > 2);
    const reported = first.stopped.length;
    await waitFor('node 1 is refused further', () => attempts() > 8);
    expect(first.stopped).toHaveLength(reported);
    socket.destroy();
    await waitFor('node 2 is reported again', () => first.stopped.length > reported);
  });

  it('record the log of an authenticated peer', async () => {
    const start = await pair();
    const logs = new PeerLogs();
    const first = await start(1, { name: 'a', last: logIndex(60) }, logs);
    const second = await start(2, { name: 'b', last: logIndex(49) }, new PeerLogs());
    await waitFor('node 2 reaches node 1', () => second.links.send(one, { t: 'committed', index: logIndex(1) }));
    await waitFor('node 1 hears node 2', () => first.heard.includes('committed'));
    logs.onHeartbeat(two, logIndex(49), true);
    expect(logs.records).toEqual({ 2: { log: 'b', decided: 49, former: [] } });
  });

  it('trust no peer that does not know the secret', async () => {
    const start = await pair();
    const logs = new PeerLogs({ 2: { log: 'b', decided: logIndex(50), former: [] } });
    await start(1, { name: 'a', last: logIndex(60) }, logs, { secret: 'another secret' });
    const { records } = logs;
    const second = await start(2, { name: 'b', last: logIndex(49) }, new PeerLogs());
    const isDoubted = () => second.warnings.some((line) => line.includes('does not know this cluster'));
    await waitFor('node 2 has reached somebody', isDoubted);
    expect(second.wentBack).toEqual([]);
    expect(logs.records).toBe(records);
  });

  it.each([
    ['with a log of its own', 'c'],
    ['with a copy of the same log', 'b'],
  ])('let no second process run as a node while the first one does, %s', async (_how, log) => {
    const start = await pair();
    const logs = new PeerLogs();
    const reached = (end: End) => end.links.send(one, { t: 'committed', index: logIndex(1) });
    const first = await start(1, { name: 'a', last: logIndex(60) }, logs);
    const second = await start(2, { name: 'b', last: logIndex(49) }, new PeerLogs());
    await waitFor('node 2 reaches node 1', () => reached(second));
    await waitFor('node 1 hears node 2', () => first.heard.length === 1);
    const again = await start(2, { name: log, last: logIndex(49) }, new PeerLogs(), { port: await freePort() });
    const reason = 'another process is already connected as node 2';
    await waitFor('it is told so', () => again.warnings.some((line) => line.includes(reason)));
    expect(reached(again)).toBe(false);
    expect(again.wentBack).toEqual([]);
    // The original node 2 keeps its link.
    second.links.send(one, { t: 'committed', index: logIndex(2) });
    await waitFor('node 1 still hears it', () => first.heard.length === 2);
    expect(second.warnings.filter((line) => !line.includes('ECONNREFUSED'))).toEqual([]);

    await second.links.stop();
    await waitFor('the second one takes its place', () => reached(again));
  });

  it('report whether a message was sent, also when the peer resets the connection without reading', async () => {
    const start = await pair();
    const { links, peers, warnings } = await start(2, { name: 'b', last: logIndex(0) }, new PeerLogs());
    const accepted: net.Socket[] = [];
    const deaf = net.createServer((socket) => {
      socket.on('error', () => undefined);
      const ready = receive(
        socket,
        'secret',
        () => undefined,
        () => () => undefined,
      );
      void ready.then(() => accepted.push(socket));
    });
    deaf.listen(peers.get(one));
    await waitFor('both links are up', () => accepted.length === 2);
    deaf.close();
    const piece = { gid: 'pgmm:test:2:1:1:1' as Gid, offset: 0, bytes: Buffer.alloc(64 << 20), last: true };
    const sent = links.sendBulk(one, piece);
    for (const socket of accepted) socket.resetAndDestroy();
    expect(await sent).toBe(false);
    // Only the caller knows whether the peer is a member, and so whether its end deserves a warning.
    await waitFor('the link is down', () => !links.isUp(one));
    expect(warnings).toEqual([]);
  });

  it.each([
    ['that is too large', Buffer.from([0xff, 0xff, 0xff, 0xff, 0]), 'exceeds the limit'],
    ['that is not whole', Buffer.from([0, 0, 0, 1, 0xdc]), 'could not read a message'],
  ])('end with a message %s, and can be reopened', async (_what, bytes, reason) => {
    const start = await pair();
    const first = await start(1, { name: 'a', last: logIndex(0) }, new PeerLogs());
    const socket = await connectTo(first, 'bulk');
    socket.write(bytes);
    await once(socket.resume(), 'close');
    expect(first.warnings.filter((line) => line.includes(reason))).toHaveLength(1);
    const second = await start(2, { name: 'b', last: logIndex(0) }, new PeerLogs());
    await waitFor('node 2 reaches node 1', () => second.links.send(one, { t: 'committed', index: logIndex(1) }));
    await waitFor('node 1 hears node 2', () => first.heard.includes('committed'));
  });
});

interface End {
  readonly links: PeerLinks;
  readonly peers: ReadonlyMap<NodeId, Address>;
  readonly port: number;
  readonly wentBack: LogIndex[];
  readonly heard: string[];
  readonly stopped: NodeId[];
  readonly warnings: string[];
}
