import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import type { AddressInfo, Socket } from 'node:net';
import { expect, onTestFinished, test } from 'vitest';
import { DirectSocket } from '../../../src/runtime/direct-socket.ts';
import { waitFor } from '../../support/wait-for.ts';

/** The two ends of one connection; the accepted one is paused. */
async function connection(): Promise<{ accepted: Socket; far: Socket }> {
  const server = createServer({ pauseOnConnect: true }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const far = connect((server.address() as AddressInfo).port, '127.0.0.1');
  const [accepted] = (await once(server, 'connection')) as [Socket];
  server.close();
  onTestFinished(() => [accepted, far].forEach((socket) => socket.destroy()));
  return { accepted, far };
}

test('borrowed buffers arrive complete and in order at a slow reader', async () => {
  const [from, to] = [await connection(), await connection()];
  const sent = randomBytes(24 << 20);
  const writer = new DirectSocket(to.accepted);
  let [passed, pauses] = [0, 0];
  new DirectSocket(from.accepted).readBorrowed((chunk) => {
    passed += chunk.length;
    if (!writer.write(chunk, 0, chunk.length)) pauses++;
  });
  from.accepted.resume();
  from.far.write(sent);
  await waitFor('all is passed on', () => passed === sent.length);
  expect(pauses).toBeGreaterThan(0);
  to.accepted.end();
  expect(Buffer.concat((await to.far.toArray()) as Buffer[]).equals(sent)).toBe(true);
});

test('owned buffers are not overwritten, and data that the stream has already read comes first', async () => {
  for (const early of ['', 'early ']) {
    const { accepted, far } = await connection();
    far.write(early);
    accepted.read(0);
    await waitFor('the stream has read', () => accepted.readableLength === early.length);
    const kept: Buffer[] = [];
    new DirectSocket(accepted).readOwned((chunk) => kept.push(chunk));
    accepted.resume();
    for (const word of ['one ', 'two']) {
      far.write(word);
      await waitFor('the word is read', () => Buffer.concat(kept).includes(word));
    }
    expect(Buffer.concat(kept).toString()).toBe(`${early}one two`);
  }
});

test('nothing is written to the next owner of the descriptor', async () => {
  const first = await connection();
  const stale = new DirectSocket(first.accepted);
  const closed = once(first.accepted.destroy(), 'close');
  await closed;
  const next = await connection();
  stale.write(Buffer.from('stale'), 0, 5);
  const read = [next.accepted.end('a').toArray(), next.far.end('b').toArray()];
  expect((await Promise.all(read)).map((chunks) => chunks.join(''))).toEqual(['b', 'a']);
});
