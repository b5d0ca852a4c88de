import { Packr } from 'msgpackr';
import { expect, it } from 'vitest';
import { encodeCommand } from '../../../src/commit/log-codec.ts';
import { logIndex, type Gid } from '../../../src/runtime/ids.ts';

it('a log entry does not retain the buffer of a large transaction that was sent before it', () => {
  const piece = new Packr().pack({ bytes: Buffer.alloc(1024 * 1024) });
  const gid = 'pgmm:test:1:1:1:1' as Gid;
  const entry = encodeCommand({ type: 'commit', gid, database: 'app', time: 0, dependsOn: logIndex(1), notify: false });
  expect(entry.buffer.byteLength).toBeLessThan(piece.length);
});
