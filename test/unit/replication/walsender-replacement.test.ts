import { pino } from 'pino';
import { expect, it, vi } from 'vitest';
import { replacementTest } from '../../../src/replication/decode/walsender-replacement.ts';
import { parseLsn } from '../../../src/runtime/ids.ts';

it('replaces a walsender only after many relations, and if the next one has little WAL to read again', async () => {
  const ask = vi.fn().mockResolvedValue({ rows: [{ position: '1/0' }] });
  const isDue = replacementTest({ ask }, 'slot', pino({ enabled: false }));
  expect(isDue(10_000, parseLsn('1/10'))).toBe(false);
  expect(ask).not.toHaveBeenCalled();
  await expect.poll(() => isDue(30_000, parseLsn('1/10'))).toBe(true);
  expect(isDue(30_000, parseLsn('2/0'))).toBe(false);
});
