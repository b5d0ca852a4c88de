import { expect, it, vi } from 'vitest';
import type { StreamHandlers } from '../../src/replication/decode/replication-stream.ts';
import { CHANGE_TOO_LONG, MAX_CHANGE_BYTES } from '../../src/replication/decode/undecodable.ts';
import { Walsender, type WalsenderOptions } from '../../src/replication/decode/walsender.ts';
import { Message } from '../../src/replication/pgoutput/messages.ts';

const streams = vi.hoisted((): StreamHandlers[] => []);
vi.mock('../../src/postgres/connection.ts', () => ({ ServerConnection: { connect: () => Promise.resolve({}) } }));
vi.mock('../../src/replication/decode/replication-stream.ts', () => ({
  ReplicationStream: class {
    start = vi.fn();
    stop = vi.fn();
    hasBegun = true;
    constructor(_server: unknown, handlers: StreamHandlers) {
      streams.push(handlers);
    }
  },
}));

type Reader = ConstructorParameters<typeof Walsender>[1];

it('fails at a row of nearly 1 GB, but passes on a logical message of that size', async () => {
  const reader = { message: vi.fn(), closed: vi.fn(), received: vi.fn() };
  await new Walsender({ connection: {} } as WalsenderOptions, reader as unknown as Reader).start();
  streams[0].message(Buffer.of(Message.message), 0, MAX_CHANGE_BYTES + 1, 0);
  streams[0].message(Buffer.of(Message.insert), 0, MAX_CHANGE_BYTES, 0);
  expect(reader.closed).not.toHaveBeenCalled();
  streams[0].message(Buffer.of(Message.insert), 0, MAX_CHANGE_BYTES + 1, 0);
  expect(reader.closed).toHaveBeenCalledWith(CHANGE_TOO_LONG);
  expect(reader.message).toHaveBeenCalledTimes(2);
});

it('reports whether an undecodable transaction has ended, until it streams again', async () => {
  const positionAfter = vi.fn().mockResolvedValueOnce(undefined).mockResolvedValue(5n);
  const reader = { notStreaming: vi.fn(), restarting: vi.fn(), received: () => 5n, isInTransaction: () => false };
  const options = { connection: {}, positionAfter } as unknown as WalsenderOptions;
  new Walsender(options, reader as unknown as Reader).restartWithoutStreaming(7);
  await vi.waitFor(() => expect(reader.restarting).toHaveBeenCalledTimes(2), 60_000);
  expect(reader.notStreaming.mock.calls).toEqual([
    [7, false],
    [7, true],
  ]);
});
