import { copyFileSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import pino from 'pino';
import { LinkSecrets } from '../../../src/cluster/links/link-secrets.ts';
import { LINK_TLS, ownCertificateProblem } from '../../../src/cluster/links/link-tls.ts';
import { PeerLinks } from '../../../src/cluster/links/peer-links.ts';
import { PeerLogs } from '../../../src/cluster/identity/peer-logs.ts';
import { peerTlsFiles } from '../../../src/config/tls.ts';
import { logIndex, nodeId, type NodeId } from '../../../src/runtime/ids.ts';
import { readCredentials, TlsFiles } from '../../../src/runtime/tls-files.ts';
import { TestAuthority, type CertificateFiles } from '../../support/certificates.ts';
import { freePort } from '../../support/free-ports.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';
import { onlySecret } from '../../support/secrets.ts';

const [one, two] = [nodeId(1), nodeId(2)];
const KEEPALIVE = { idle: 10_000, interval: 1000, count: 3, userTimeout: 10_000 };
const MEGABYTE = 1 << 20;

let folder: string;
let authority: TestAuthority;
let good: CertificateFiles;
let other: CertificateFiles;
const open: PeerLinks[] = [];

beforeAll(async () => {
  folder = makeTempDir('link-tls');
  authority = await TestAuthority.create(folder);
  [good, other] = [await authority.issue('one.test'), await authority.issue('two.test')];
});
afterEach(() => Promise.all(open.splice(0).map((links) => links.stop())));
afterAll(() => removeTempDir(folder));

type Mode = 'prefer' | 'require' | undefined;

interface End {
  readonly links: PeerLinks;
  readonly heard: string[];
  readonly warnings: string[];
  readonly reaches: (peer: NodeId) => boolean;
}

const filesOf = ({ cert, key }: CertificateFiles, caFile = authority.file) =>
  peerTlsFiles({ mode: 'require', caFile, certFile: cert, keyFile: key });

/** Reserves ports for two nodes. Returns a function that starts either node with a given TLS mode and certificate. */
async function pair(): Promise<(self: NodeId, mode: Mode, own: CertificateFiles) => Promise<End>> {
  const ports = [await freePort(), await freePort()];
  const peers = new Map([one, two].map((id, i) => [id, { host: '127.0.0.1', port: ports[i] }]));
  const nameOf = (id: NodeId): string => (id === one ? 'one.test' : 'two.test');
  return async (self, mode, own) => {
    const [heard, warnings]: [string[], string[]] = [[], []];
    const links = new PeerLinks({
      self,
      cluster: 'test',
      secrets: new LinkSecrets(onlySecret('secret')),
      listen: peers.get(self)!,
      peers,
      keepalive: KEEPALIVE,
      tls: mode && { isRequired: mode === 'require', files: new TlsFiles(filesOf(own), LINK_TLS), nameOf },
      silence: 60_000,
      peerLogs: new PeerLogs(),
      ownLog: () => ({ name: String(self), last: logIndex(0) }),
      log: pino({ level: 'warn' }, { write: (line) => warnings.push((JSON.parse(line) as { msg: string }).msg) }),
      onMessage: (_from, message) => heard.push(message.t),
      onBulk: (_from, message) => heard.push(`${'bytes' in message ? message.bytes.length : 0} bytes`),
      onUp: () => undefined,
      onDown: () => undefined,
      onStopped: () => undefined,
      onWentBack: () => undefined,
    });
    open.push(links);
    await links.start();
    return { links, heard, warnings, reaches: (peer) => links.send(peer, { t: 'committed', index: logIndex(1) }) };
  };
}

async function speak(first: End, second: End): Promise<void> {
  await waitFor('both reach each other', () => first.reaches(two) && second.reaches(one));
  await waitFor('both are heard', () => first.heard.length > 0 && second.heard.length > 0);
}

describe('links between two nodes', () => {
  it.each<[Mode, Mode, string | null]>([
    ['require', 'require', null],
    ['require', 'prefer', null],
    ['prefer', 'prefer', null],
    ['prefer', undefined, 'node 2 presented no certificate'],
    [undefined, undefined, null],
  ])('with peer_tls %s and %s carry encrypted messages', async (a, b, problem) => {
    const start = await pair();
    const [first, second] = [await start(one, a, good), await start(two, b, other)];
    await speak(first, second);
    expect(first.links.protections).toEqual([{ id: 2, encrypted: true, problem }]);
    expect(second.links.protections).toEqual([{ id: 1, encrypted: true, problem: null }]);
    const piece = { gid: 'pgmm:test:1:1:1:1' as never, offset: 0, bytes: Buffer.alloc(3 * MEGABYTE, 7), last: true };
    expect(await first.links.sendBulk(two, piece)).toBe(true);
    await waitFor('the large one arrives', () => second.heard.includes(`${3 * MEGABYTE} bytes`));
  });

  it('are refused without TLS by a node that requires TLS, and both say so', async () => {
    const start = await pair();
    const [first, second] = [await start(one, 'require', good), await start(two, undefined, other)];
    const reason = 'node 1 requires TLS (peer_tls.mode), which node 2 does not use';
    await waitFor('node 2 is told', () =>
      second.warnings.some((line) => line.includes(`refused by node 1: ${reason}`)),
    );
    expect(first.warnings).toContain(`peer refused: ${reason}`);
    const own = 'node 2 does not use TLS for its peers, which peer_tls.mode requires here';
    await waitFor('node 1 says what it wants', () => first.warnings.some((line) => line.includes(own)));
    expect([first.reaches(two), second.reaches(one)]).toEqual([false, false]);
  });

  it.each([
    ['has expired', async () => authority.issue('two.test', { file: 'expired', days: -1 }), 'has expired (valid to'],
    ['names another node', async () => authority.issue('three.test'), 'is for DNS:three.test, not for "two.test"'],
    [
      'is from another authority',
      async () => (await TestAuthority.create(folder, 'other')).issue('two.test', { file: 'foreign' }),
      'is not from an authority in peer_tls.ca_file',
    ],
  ])(
    'are refused with a certificate that %s, and only reported while TLS is not required',
    async (_how, make, reason) => {
      const bad = await make();
      const start = await pair();
      const [first, second] = [await start(one, 'require', good), await start(two, 'prefer', bad)];
      await waitFor('node 1 refuses', () =>
        first.warnings.some((line) => line.startsWith('peer refused') && line.includes(reason)),
      );
      await waitFor('node 1 does not go there', () =>
        first.warnings.some((line) => line.startsWith('peer link') && line.includes(reason)),
      );
      await waitFor('node 2 is told', () =>
        second.warnings.some((line) => line.includes(`refused by node 1: the certificate of node 2`)),
      );
      expect([first.reaches(two), second.reaches(one)]).toEqual([false, false]);

      await Promise.all(open.splice(0).map((links) => links.stop()));
      const again = await pair();
      const [lenient, same] = [await again(one, 'prefer', good), await again(two, 'prefer', bad)];
      await speak(lenient, same);
      const problem = expect.stringContaining(reason) as string;
      expect(lenient.links.protections).toEqual([{ id: 2, encrypted: true, problem }]);
      expect(same.links.protections).toEqual([{ id: 1, encrypted: true, problem: null }]);

      // Replace the bad certificate while both nodes are running.
      copyFileSync(other.key, bad.key);
      copyFileSync(other.cert, bad.cert);
      await waitFor('the new one is shown', () => lenient.links.protections[0]?.problem === null);
      await speak(lenient, same);
    },
  );
});

describe('the files of a certificate', () => {
  it('remain in use when stat() fails', async () => {
    const files = await authority.issue('one.test', { file: 'looping' });
    const problems: string[] = [];
    const tls = new TlsFiles(filesOf(files), LINK_TLS, (problem) => problems.push(problem));
    const before = tls.current;
    rmSync(files.key);
    symlinkSync(files.key, files.key);
    expect(tls.current).toBe(before);
    expect(tls.current).toBe(before);
    expect(problems).toEqual([expect.stringContaining(`${files.key} cannot be read`)]);
  });

  it('are read again when they change, and kept while the new files are unusable', async () => {
    const files = await authority.issue('one.test', { file: 'changing' });
    const problems: string[] = [];
    const tls = new TlsFiles(filesOf(files), LINK_TLS, (problem) => problems.push(problem));
    const before = tls.current;
    expect(tls.current).toBe(before);
    copyFileSync(other.key, files.key);
    expect(tls.current).toBe(before);
    expect(tls.current).toBe(before);
    expect(problems).toEqual([
      `peer_tls.key_file: ${files.key} is not the key of the certificate in ${files.cert}; the previous files remain in use`,
    ]);
    copyFileSync(other.cert, files.cert);
    expect(tls.current.own?.subjectAltName).toBe('DNS:two.test');
  });

  it.each([
    [
      'a key that is none',
      () => ({ ...good, key: good.cert }),
      /^peer_tls.key_file: .* contains no private key without/,
    ],
    ['another key', () => ({ ...good, key: other.key }), /^peer_tls.key_file: .* is not the key of the certificate in/],
    [
      'no file',
      () => ({ ...good, cert: join(folder, 'none') }),
      /^peer_tls.cert_file: .*none cannot be read: no such file/,
    ],
  ])('are refused with %s', (_what, files, message) => {
    expect(() => readCredentials(filesOf(files()))).toThrow(message);
  });

  it('are validated as the other nodes would validate them', async () => {
    const validate = (files: CertificateFiles, name: string) =>
      ownCertificateProblem(readCredentials(filesOf(files)), 1, name);
    expect(await validate(good, 'one.test')).toBeUndefined();
    expect(await validate(good, '10.0.0.1')).toBe('the certificate of node 1 is for DNS:one.test, not for "10.0.0.1"');
    expect(await validate(await authority.issue('10.0.0.1'), '10.0.0.1')).toBeUndefined();
  });
});
