import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import { connect } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { startupMessage } from '../../src/wire/startup-packet.ts';
import { startCluster } from '../support/cluster.ts';

const CLIENTS = 40;
const TERMINATE = Buffer.from('X\0\0\0\x04');

it('closes the connection of a refused client that sends more, or does not disconnect', async () => {
  const cluster = await startCluster({ nodes: 2 });
  onTestFinished(() => cluster.stop());
  const { uri, pids } = (await cluster.ready()).node(1);
  await cluster.dev('kill', '1', 'postgres');
  const descriptors = (): number => readdirSync(`/proc/${pids.proxy!}/fd`).length;
  const before = descriptors();

  for (let i = 0; i < 2 * CLIENTS; i++) {
    const socket = connect({ host: '127.0.0.1', port: Number(new URL(uri).port), allowHalfOpen: true });
    onTestFinished(() => void socket.destroy());
    socket.write(startupMessage(0x30000, new Map([['user', 'postgres']])));
    expect(Buffer.concat((await once(socket, 'data')) as Buffer[]).toString()).toContain('FATAL');
    if (i % 2 === 0) socket.end(TERMINATE);
  }

  await expect.poll(descriptors, { timeout: 20_000 }).toBeLessThan(before + CLIENTS / 2);
});
