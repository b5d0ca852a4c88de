import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { connect } from 'node:net';
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { adminToken } from '../../../src/admin/token.ts';
import { fetchInvitation } from '../../../src/cli/join/members.ts';
import { askOwnStatus } from '../../../src/cli/status/ask.ts';
import { loadConfig } from '../../../src/config/load.ts';
import { TestAuthority } from '../../support/certificates.ts';
import { program } from '../../support/cluster.ts';
import { Machine, SECRET, startAll } from '../../support/machine.ts';

const HOST = '127.0.0.1';
const TOKEN = `Bearer ${adminToken(SECRET)}`;

describe('an admin port with a certificate', () => {
  let machine: Machine;
  let authority: TestAuthority;
  let port: number;

  /** Returns the HTTP status of a request that appears to come from another machine. */
  const answer = ({ get }: Pick<typeof https, 'get'>, path: string, authorization = ''): Promise<number | undefined> =>
    new Promise((resolve, reject) => {
      const from = { localAddress: '127.0.0.2', ca: readFileSync(authority.file), agent: false };
      const request = get({ host: HOST, port, path, headers: { authorization }, ...from });
      request.on('response', (response) => resolve(response.resume().statusCode)).on('error', reject);
    });

  beforeAll(async () => {
    machine = await Machine.create();
    port = machine.port + 2;
    await machine.install();
    authority = await TestAuthority.create(machine.dir);
    await authority.issue(HOST, { file: 'admin' });
    const tls = { cert_file: 'admin.crt', key_file: 'admin.key' };
    machine.configure([machine], { admin: { host: HOST, port, access: 'token', tls } });
    await startAll([machine]);
  });
  afterAll(() => machine.remove());

  it.each(['/', '/status', '/metrics'])('neither requests nor accepts the token without TLS, at %s', async (path) => {
    const asked = [http, https].flatMap((way) => [answer(way, path), answer(way, path, TOKEN)]);
    expect(await Promise.all(asked)).toEqual([403, 403, 401, 200]);
  });

  it('answers health checks and commands with and without TLS', async () => {
    expect([await answer(http, '/readyz'), await answer(https, '/readyz')]).toEqual([200, 200]);
    expect(await askOwnStatus(loadConfig(machine.config))).toMatchObject({ writable: true });
    expect(await fetchInvitation(machine.admin, SECRET)).toMatchObject({ cluster: 'test' });
    const words = [...program(false), 'status', '--json', `https://${HOST}:${port}`];
    const env = { ...process.env, NODE_EXTRA_CA_CERTS: authority.file };
    expect((await promisify(execFile)(process.execPath, words, { env })).stdout).toContain('"writable":true');
  });

  it('loads a renewed certificate, and keeps it when a file is damaged', async () => {
    authority = await TestAuthority.create(machine.dir, 'next');
    await expect(answer(https, '/healthz')).rejects.toThrow('certificate');
    const { key } = await authority.issue(HOST, { file: 'admin' });
    expect(await answer(https, '/healthz')).toBe(200);
    writeFileSync(key, '');
    expect(await answer(https, '/healthz')).toBe(200);
    expect(() => loadConfig(machine.config)).toThrow('admin.tls.key_file');
  });

  it('survives broken handshakes, and stops although clients are silent', async () => {
    for (const sent of ['', '\x16', '\x16 is no handshake'])
      await once(connect(port, HOST).end(sent).resume(), 'close');
    const silent = [connect(port, HOST), connect(port, HOST)];
    silent[0].write('\x16');
    const closed = Promise.all(silent.map((socket) => once(socket.resume(), 'close')));
    expect(await answer(https, '/healthz')).toBe(200);
    expect(await machine.stopProxy()).toBe(0);
    await closed;
    expect(machine.log).not.toContain('could not stop cleanly');
  });
});
