import { mkdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { inspect } from 'node:util';
import pino from 'pino';
import { expect, it, onTestFinished } from 'vitest';
import { SequenceMessages } from '../../../src/catalog/sequence-message.ts';
import { PeerLogs, SUPERSEDED } from '../../../src/cluster/identity/peer-logs.ts';
import { PeerLinks, type Address } from '../../../src/cluster/links/peer-links.ts';
import { Keyring } from '../../../src/cluster/secrets/keyring.ts';
import { decryptReport, encryptReport } from '../../../src/cluster/secrets/report.ts';
import { SecretChange } from '../../../src/cluster/secrets/secret-change.ts';
import { formatGid } from '../../../src/commit/gid.ts';
import { SignedStatements } from '../../../src/replication/apply/schema/signed-statements.ts';
import { logIndex, nodeId, type Epoch, type NodeId } from '../../../src/runtime/ids.ts';
import { freePort } from '../../support/free-ports.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';

const NOW = 1e9;
const log = pino({ level: 'silent' });
const ignore = (): void => undefined;

interface TestNode {
  readonly dir: string;
  readonly change: SecretChange;
  readonly objections: number[];
}

async function addresses(count: number): Promise<Map<NodeId, Address>> {
  const peers = new Map<NodeId, Address>();
  for (let id = 1; id <= count; id++) peers.set(nodeId(id), { host: '127.0.0.1', port: await freePort() });
  return peers;
}

async function start(
  self: NodeId,
  peers: Map<NodeId, Address>,
  { cluster = 'test', secret = 'old' } = {},
): Promise<TestNode> {
  const dir = makeTempDir('secrets');
  const objections: number[] = [];
  const change: SecretChange = new SecretChange({
    self,
    keyring: new Keyring(dir, secret),
    peers: () => links.peers,
    hasReferee: false,
    clock: () => NOW,
    send: (to, message) => links.send(to, message),
    onSigningChanged: ignore,
    log,
  });
  const links = new PeerLinks({
    self,
    cluster,
    peers,
    log,
    onBulk: ignore,
    onUp: ignore,
    onDown: ignore,
    onStopped: ignore,
    supersedes: ['former'],
    secrets: change.links,
    listen: peers.get(self)!,
    keepalive: { idle: 10_000, interval: 1000, count: 3, userTimeout: 10_000 },
    silence: 60_000,
    peerLogs: new PeerLogs(),
    ownLog: () => ({ name: 'log', last: logIndex(0) }),
    onMessage: (from, message) => {
      if (message.t === 'secrets') change.receive(from, message);
    },
    onWentBack: (had) => objections.push(had),
  });
  await links.start();
  const heartbeats = setInterval(() => change.publish(), 10);
  onTestFinished(async () => {
    clearInterval(heartbeats);
    await links.stop();
    removeTempDir(dir);
  });
  return { dir, change, objections };
}

const sees = ({ change }: TestNode, states: string): Promise<unknown> =>
  waitFor(`the peers are ${states}`, () => change.progress.peers.map(({ state }) => state).join() === states);

/** Starts three nodes, of which the first two begin to change their secret. */
async function changing(): Promise<TestNode[]> {
  const peers = await addresses(3);
  const nodes = await Promise.all([...peers.keys()].map((id) => start(id, peers)));
  for (const node of nodes) await sees(node, 'same,same');
  for (const { change } of nodes.slice(0, 2)) change.begin('new', false);
  for (const node of nodes.slice(0, 2)) await sees(node, 'both,old');
  return nodes;
}

it('closes all links of a node that has only the retired secret', async () => {
  const [one, two, three] = await changing();
  one.change.finish(true);
  expect(one.change.links.idsOf(nodeId(3))).toEqual([]);
  await sees(three, 'away,other');
  await sees(two, 'same,old');
  expect(() => two.change.begin('old', false)).toThrow('would be cut off from node 1');
});

it('accepts a retired secret only for transactions that began before, or that are decided', async () => {
  const [one, , three] = await changing();
  const replay = (secret: string, clock: number, isDecided: boolean): unknown => {
    const gid = formatGid({ cluster: 'test', node: nodeId(2), epoch: 1 as Epoch, sequence: 1, clock });
    const message = Buffer.from(new SequenceMessages(secret).encode(gid, '[]'));
    return new SignedStatements(one.change.keyring, ignore).sequences(gid, message, isDecided);
  };
  three.change.begin('new', false);
  await sees(one, 'same,same');
  expect(replay('old', NOW, false)).toEqual([]);
  expect(() => replay('old', 2 * NOW, false)).toThrow('not sent by a proxy');
  expect(replay('old', 2 * NOW, true)).toEqual([]);
  expect(() => replay('foreign', NOW, true)).toThrow('not sent by a proxy');
});

it('resumes a change after a restart, unless the configuration has another secret by then', async () => {
  const [{ dir }] = await changing();
  expect(statSync(join(dir, 'secrets.json')).mode & 0o777).toBe(0o600);
  expect(new Keyring(dir, 'new').accepted).toEqual(['new', 'old']);
  expect(new Keyring(dir, 'third')).toMatchObject({ accepted: ['third'], former: ['old'] });
  expect(new Keyring(dir, 'third').retiredAt('old')).toBeDefined();
});

it('is cancelled by a reload of the old secret', async () => {
  const [one, two, three] = await changing();
  for (const { change } of [one, two]) change.begin('old', false);
  await sees(three, 'same,same');
  expect(one.change.keyring.known).toEqual(['old']);
});

it('finishes only once it can record that', async () => {
  const [one, , three] = await changing();
  const obstacle = join(one.dir, 'secrets.json.new');
  mkdirSync(obstacle);
  three.change.begin('new', false);
  await sees(one, 'same,same');
  expect(one.change.keyring.signing).toBe('old');
  rmSync(obstacle, { recursive: true });
  one.change.poll();
  expect(one.change.keyring.accepted).toEqual(['new']);
});

it('still fences a node of a superseded cluster that has a former secret', async () => {
  const peers = await addresses(2);
  const one = await start(nodeId(1), peers, { secret: 'new' });
  one.change.keyring.learn(['old']);
  const { objections } = await start(nodeId(2), peers, { cluster: 'former' });
  await waitFor('node 2 is fenced', () => objections.includes(SUPERSEDED));
  expect(one.change.links.idsOf(nodeId(2))).toEqual([]);
});

it('ignores a report that is damaged, from another sender, or for other connections', async () => {
  const [one] = await changing();
  const text = encryptReport('new', nodeId(3), { connections: ['closed'], former: [], limits: [] });
  expect(decryptReport('new', nodeId(1), text)).toBeUndefined();
  for (const damaged of ['', text.slice(0, -8)]) expect(decryptReport('new', nodeId(3), damaged)).toBeUndefined();
  one.change.receive(nodeId(3), { t: 'secrets', reports: [text] });
  expect(one.change.keyring.isChanging).toBe(true);
});

it('stops signing with a wrong secret that is corrected', async () => {
  const peers = await addresses(3);
  const one = await start(nodeId(1), peers);
  const { change } = await start(nodeId(2), peers, { secret: 'wrong' });
  change.begin('old', false);
  const accepted = (): readonly string[] => {
    one.change.poll();
    change.poll();
    return change.keyring.accepted;
  };
  await expect.poll(accepted).toEqual(['old']);
});

it('quotes nothing from a damaged file', async () => {
  const { dir } = await start(nodeId(1), await addresses(1));
  writeFileSync(join(dir, 'secrets.json'), '{"accepted":[classified"]}');
  const error = await Promise.resolve()
    .then(() => new Keyring(dir, 'old'))
    .catch(inspect);
  expect(error).toContain('secrets.json is damaged');
  expect(error).not.toContain('classif');
});
