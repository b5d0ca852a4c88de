import { describe, expect, it } from 'vitest';
import { ReplicationStream } from '../../../../src/replication/decode/replication-stream.ts';
import { ZERO_LSN } from '../../../../src/runtime/ids.ts';
import { Backend } from '../../../../src/wire/codes.ts';
import type { ResponseHandler, ServerConnection } from '../../../../src/postgres/connection.ts';

describe('a replication stream', () => {
  it('delivers nothing that arrives after it was stopped', async () => {
    let answer: ResponseHandler | undefined;
    const server = {
      request: (_bytes: Buffer, handler: ResponseHandler) => {
        answer = handler;
        return true;
      },
      onClose: () => undefined,
      write: () => true,
      end: () => undefined,
    };
    const seen: string[] = [];
    const stream = new ReplicationStream(server as unknown as ServerConnection, {
      message: (bytes, at, end) => seen.push(bytes.toString('latin1', at, end)),
      keepalive: () => seen.push('keepalive'),
      confirmed: () => ZERO_LSN,
      closed: () => undefined,
    });
    const started = stream.start('slot', {}, 1000);
    const deliver = (type: number, bytes: Buffer): void => answer?.message?.(type, bytes, 0, bytes.length);
    const data = (text: string): Buffer =>
      Buffer.concat([Buffer.alloc(5), Buffer.from('w'), Buffer.alloc(24), Buffer.from(text)]);
    deliver('W'.charCodeAt(0), Buffer.alloc(8));
    await started;
    deliver(Backend.copyData, data('before'));
    stream.stop();
    deliver(Backend.copyData, data('after'));
    expect(seen).toEqual(['before']);
  });
});
