import { expect, test, vi } from 'vitest';
import { PgError } from '../../../src/runtime/errors.ts';
import { Channel } from '../../../src/workers/channel.ts';
import { decodeBody, HEADER_SIZE } from '../../../src/workers/frames.ts';

interface Served {
  note(value: unknown): void;
  echo(value: unknown): unknown;
  fail(error: Error): Promise<void>;
}

/** Creates the two ends of a channel, between which frames travel byte by byte. */
function pair(): { near: Channel<object, Served>; notes: unknown[]; frames: Buffer[] } {
  const [notes, frames, answers] = [[] as unknown[], [] as Buffer[], [] as Buffer[]];
  const failed = (error: unknown): never => expect.fail(String(error));
  const far: Channel<Served, object> = new Channel({
    send: (frame) => near.receive(frame),
    answer: (frame) => answers.push(frame),
    failed,
  });
  const near: Channel<object, Served> = new Channel({
    send: (frame) => {
      frames.push(frame);
      for (const byte of frame) far.receive(Buffer.of(byte));
    },
    awaitAnswer: () => decodeBody(answers.shift()!.subarray(HEADER_SIZE)),
    failed,
  });
  far.serve({
    note: (value) => void notes.push(value),
    echo: (value) => value,
    fail: (error) => Promise.reject(error),
  });
  return { near, notes, frames };
}

test('messages of one event-loop iteration travel in one frame, and before a request', async () => {
  const { near, notes, frames } = pair();
  near.notify('note', 1);
  near.notify('note', 2);
  await vi.waitFor(() => expect(notes).toEqual([1, 2]));
  expect(frames).toHaveLength(1);
  near.notify('note', 3);
  expect(near.callSync('echo', 'x')).toBe('x');
  expect(notes).toEqual([1, 2, 3]);
});

test("PostgreSQL's errors, sets and large numbers keep their types", async () => {
  const { near } = pair();
  const error = new PgError('40001', 'lost', { severity: 'FATAL', detail: 'd', position: 3, fields: { t: 'table' } });
  const value = { outcome: [{ error }], names: new Set(['a']), position: 2n ** 60n, limit: Infinity };
  expect(await near.request('echo', value)).toStrictEqual(value);
  expect(value.outcome[0].error).toBe(error);
  await expect(near.request('fail', error)).rejects.toStrictEqual(error);
});

test('requests are rejected when the other side has closed', async () => {
  const { near } = pair();
  const before = near.request('echo', 1);
  near.close(new Error('gone'));
  await expect(before).rejects.toThrow('gone');
  await expect(near.request('echo', 2)).rejects.toThrow('gone');
});
