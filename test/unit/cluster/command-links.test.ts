import { once } from 'node:events';
import net from 'node:net';
import pino from 'pino';
import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest';
import { PeerLogs } from '../../../src/cluster/identity/peer-logs.ts';
import { CommandChannel, CommandError, UNREACHABLE } from '../../../src/cluster/links/command-channel.ts';
import { dialService } from '../../../src/cluster/links/command-links.ts';
import { greet } from '../../../src/cluster/links/handshake.ts';
import { LinkSecrets } from '../../../src/cluster/links/link-secrets.ts';
import { LINK_TLS, LinkTls, type LinkTlsOptions } from '../../../src/cluster/links/link-tls.ts';
import { PeerLinks } from '../../../src/cluster/links/peer-links.ts';
import { peerTlsFiles } from '../../../src/config/tls.ts';
import { logIndex, nodeId } from '../../../src/runtime/ids.ts';
import { TlsFiles } from '../../../src/runtime/tls-files.ts';
import { TestAuthority } from '../../support/certificates.ts';
import { freePort } from '../../support/free-ports.ts';
import { onlySecret } from '../../support/secrets.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

const [one, two] = [nodeId(1), nodeId(2)];
const credentials = (secret = 'secret') => ({ cluster: 'test', secrets: new LinkSecrets(onlySecret(secret)) });
const running: PeerLinks[] = [];
const ignore = (): void => undefined;
let folder: string;
let required: LinkTlsOptions;

beforeAll(async () => {
  folder = makeTempDir('command-links');
  const authority = await TestAuthority.create(folder);
  const { cert, key } = await authority.issue('node.test');
  const files = peerTlsFiles({ mode: 'require', caFile: authority.file, certFile: cert, keyFile: key });
  required = { isRequired: true, files: new TlsFiles(files, LINK_TLS), nameOf: () => 'node.test' };
});
afterEach(async () => {
  vi.useRealTimers();
  await Promise.all(running.splice(0).map((links) => links.stop()));
});
afterAll(() => removeTempDir(folder));

/** Starts two nodes with a service `echo`. `dial` connects to node 1, as a command on its machine does. */
async function start(tls?: LinkTlsOptions) {
  const addresses = [await freePort(), await freePort()].map((port) => ({ host: '127.0.0.1', port }));
  const closed: number[] = [];
  const nodes = [credentials(), credentials()];
  for (const self of [one, two]) {
    const links = new PeerLinks({
      ...nodes[self - 1],
      onMessage: ignore,
      onBulk: ignore,
      onUp: ignore,
      onDown: ignore,
      onStopped: ignore,
      onWentBack: ignore,
      self,
      tls,
      listen: addresses[self - 1],
      peers: new Map([one, two].map((id) => [id, addresses[id - 1]])),
      keepalive: { idle: 10_000, interval: 1000, count: 3, userTimeout: 10_000 },
      silence: 60_000,
      peerLogs: new PeerLogs(),
      ownLog: () => ({ name: String(self), last: logIndex(0) }),
      log: pino({ level: 'silent' }),
    });
    links.commands.register('echo', () => ({
      call: async (operation, input) => {
        if (operation === 'fail') throw new CommandError('42501', 'denied');
        if (operation === 'hang') await new Promise(ignore);
        return [self, input];
      },
      close: () => Promise.resolve(void closed.push(self)),
    }));
    running.push(links);
    await links.start();
  }
  const own = { ...credentials(), self: one, tls: tls && new LinkTls(tls) };
  const dial = (node: number, changes: Partial<typeof own> = {}) =>
    dialService({ ...own, ...changes }, { ...addresses[0], node: one }, { node, service: 'echo' });
  return { dial, closed, nodes, address: addresses[0] };
}

it.each([false, true])('runs operations on the local node and on a peer (TLS: %s)', async (hasTls) => {
  const { dial } = await start(hasTls ? required : undefined);
  for (const node of [1, 2]) {
    const service = await dial(node);
    const inputs = ['é'.repeat(1 << 20), 'b'];
    expect(await Promise.all(inputs.map((input) => service.call('echo', input)))).toEqual(inputs.map((i) => [node, i]));
    await expect(service.call('fail')).rejects.toMatchObject({ code: '42501', message: 'denied' });
  }
});

it('requires the secret, and the certificate if peers need one', async () => {
  const { dial } = await start(required);
  await expect(dial(1, credentials('another'))).rejects.toThrow('secret');
  await expect(dial(1, { tls: undefined })).rejects.toThrow('requires TLS');
  await expect(dial(2, { self: two })).rejects.toThrow('relays only for its own commands');
});

it.each(['the command', 'the own proxy', 'the peer'])('closes a busy service when %s ends', async (which) => {
  const { dial, closed } = await start();
  const service = await dial(2);
  const failed = expect(service.call('hang')).rejects.toMatchObject({ code: UNREACHABLE });
  if (which === 'the command') await service.close();
  else await running.splice(which === 'the peer' ? 1 : 0, 1)[0].stop();
  await failed;
  await expect.poll(() => closed).toEqual([2]);
});

it.each([1, 2])('closes a relayed link when node %i retires its secret', async (node) => {
  const { dial, closed, nodes } = await start();
  const { keyring } = nodes[0].secrets;
  // The first hop uses the new secret, so only the second hop depends on the old one.
  Object.assign(keyring, { accepted: ['new', 'secret'] });
  const service = await dial(2, credentials('new'));
  const failed = expect(service.call('hang')).rejects.toMatchObject({ code: UNREACHABLE });
  const { secrets } = nodes[node - 1];
  Object.assign(secrets.keyring, { accepted: ['new'] });
  secrets.closeUnproved();
  await failed;
  await expect.poll(() => closed).toEqual([2]);
});

it('disconnects a command that has fallen silent', async () => {
  const { address } = await start();
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
  const hello = { cluster: 'test', node: 1, to: 1, kind: 'command' } as const;
  const { socket } = await greet(net.connect(address), 'secret', hello, () => undefined);
  const closed = once(socket.on('data', ignore), 'close');
  await vi.waitUntil(() => vi.getTimerCount() > 0);
  vi.advanceTimersByTime(60_000);
  await closed;
});

it('waits for the handshake of a command on a busy machine, which does not try again as a peer does', async () => {
  const { address } = await start();
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  const socket = net.connect(address).on('error', ignore);
  const hello = { cluster: 'test', node: one, to: one, kind: 'command' } as const;
  const greeting = await greet(socket, 'secret', hello, () => void vi.advanceTimersByTime(5000));
  const channel = new CommandChannel(greeting.socket, 'node 1');
  await channel.call('open', { node: 1, service: 'echo' });
  expect(await channel.call('echo', 'a')).toEqual([1, 'a']);
  await channel.close();
});
