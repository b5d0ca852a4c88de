import dns from 'node:dns';
import { once } from 'node:events';
import { connect, createServer, type AddressInfo, type Socket } from 'node:net';
import { describe, expect, it, onTestFinished } from 'vitest';
import { lookUpNamesWith } from '../../src/runtime/name-lookups.ts';
import { Resolver } from '../../src/runtime/resolver.ts';
import { hostNameOf } from '../../src/session/access/host-names.ts';
import { has } from '../support/programs.ts';
import { slowNames } from '../support/slow-names.ts';
import { waitFor } from '../support/wait-for.ts';

/** Installs a new resolver, and starts a server. `dial` connects to that server by a name. */
async function start() {
  const names = await slowNames();
  const { lookup } = dns;
  lookUpNamesWith(new Resolver().lookup);
  const server = createServer((socket) => socket.resume());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const sockets: Socket[] = [];
  onTestFinished(() => {
    Object.assign(dns, { lookup });
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  const dial = (host: string, family = 0): Socket => {
    const socket = connect({ host, family, port: (server.address() as AddressInfo).port });
    sockets.push(socket);
    return socket;
  };
  return { names, dial };
}

describe.runIf(has('gcc'))('name lookups', () => {
  it('of twenty stalled names delay no other, and each ends with its own answer', async () => {
    const { names, dial } = await start();
    const stalled = Array.from({ length: 20 }, (_, i) => `slow${i}.test`);
    names.stall(...stalled);
    const waiting = stalled.map((name) => dial(name));
    await waitFor('all have begun', () => stalled.every((name) => names.lookups(name).length === 1));
    await Promise.all([0, 4].map((family) => once(dial('quick.test', family), 'connect')));
    names.release(stalled[19]);
    await once(waiting[19], 'connect');
    expect(waiting.filter(({ connecting }) => connecting)).toHaveLength(19);
  });

  it('are shared by the attempts that wait for one name, and are not cached', async () => {
    const { names, dial } = await start();
    names.stall('slow.test');
    for (let attempt = 0; attempt < 200; attempt++) dial('slow.test').destroy();
    const last = dial('slow.test');
    await once(dial('quick.test'), 'connect');
    names.release('slow.test');
    await once(last, 'connect');
    expect(names.lookups('slow.test')).toHaveLength(1);
    await once(dial('slow.test'), 'connect');
    expect(names.lookups('slow.test')).toHaveLength(2);
  });

  it("for some clients' addresses delay no other client", async () => {
    const names = await slowNames();
    const slow = ['127.0.0.2', '127.0.0.3', '127.0.0.4'];
    names.stall(...slow.map((address) => `${address}.test`));
    const waiting = Promise.all(slow.map((address) => hostNameOf(address)));
    await waitFor('all have begun', () => slow.every((address) => names.lookups(`${address}.test`).length === 1));
    expect(await hostNameOf('127.0.0.1')).toBe('127.0.0.1.test');
    for (const address of slow) names.release(`${address}.test`);
    // Those names lead to another address.
    expect(await waiting).toEqual([undefined, undefined, undefined]);
  });

  it('fail with the error of the resolver', async () => {
    const { dial } = await start();
    await expect(once(dial('unknown.test'), 'connect')).rejects.toMatchObject({
      code: 'ENOTFOUND',
      message: 'getaddrinfo ENOTFOUND unknown.test',
    });
  });

  it('fail if their process is killed, and then use a new one', async () => {
    const { names, dial } = await start();
    names.stall('slow.test');
    const failed = expect(once(dial('slow.test'), 'connect')).rejects.toThrow('the process for name lookups has ended');
    await waitFor('the lookup has begun', () => names.lookups('slow.test').length === 1);
    const [pid] = names.lookups('slow.test');
    expect(pid).not.toBe(process.pid);
    process.kill(pid, 'SIGKILL');
    await failed;
    await once(dial('quick.test'), 'connect');
  });
});
