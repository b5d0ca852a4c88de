import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { HistorySlot } from '../../src/replication/history/history-slot.ts';
import * as durable from '../../src/runtime/durable-file.ts';
import { logIndex } from '../../src/runtime/ids.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';

vi.mock('../../src/runtime/durable-file.ts', { spy: true });

const RETENTION = { wal: 1 << 30, time: 3_600_000 };

describe('the state file of a history slot', () => {
  let directory: string;
  beforeEach(() => {
    directory = makeTempDir('history-slot');
  });
  afterEach(() => removeTempDir(directory));

  /** Sets up mocks that record durable writes and requests to the server in `done`, in order of completion. */
  async function setUp() {
    const done: string[] = [];
    const ends =
      <Args extends unknown[]>(what: string, act: (...args: Args) => Promise<void>) =>
      async (...args: Args) => {
        await act(...args);
        done.push(what);
      };
    const real = await vi.importActual<typeof durable>('../../src/runtime/durable-file.ts');
    vi.mocked(durable.replaceDurably).mockImplementation(ends('note', real.replaceDurably));
    vi.mocked(durable.removeDurably).mockImplementation(ends('no note', real.removeDurably));
    const server = { hasSlot: false, position: '0/1000000', oldest: '700', age: 0, now: 0, stepTakes: 0 };
    vi.spyOn(performance, 'now').mockImplementation(() => server.now);
    const ask = (sql: string): Promise<{ rows: unknown[] }> => {
      if (sql.includes('pg_replication_slots'))
        return Promise.resolve({ rows: server.hasSlot ? [{ confirmed: '0/1000000', lost: false }] : [] });
      if (sql.includes('slot_advance')) {
        done.push('moved on');
        server.now += server.stepTakes;
      }
      return Promise.resolve({ rows: [server] });
    };
    const options = {
      control: { ask } as never,
      create: () => {
        done.push('made');
        server.hasSlot = true;
        return Promise.resolve();
      },
      name: 'history',
      file: join(directory, 'history.json'),
      committed: () => Promise.resolve(logIndex(5)),
      log: { warn: vi.fn() },
    };
    return { done, server, options };
  }

  it('is durably removed before the slot is created, and durably written before the slot advances', async () => {
    const { done, server, options } = await setUp();
    const slot = await HistorySlot.open(options);
    expect(done.splice(0)).toEqual(['no note', 'made', 'note']);

    server.position = '0/9000000';
    await slot.advance(() => logIndex(8), options.committed, logIndex(9), RETENTION);
    expect(done).toEqual(['note', 'moved on']);
    expect((await HistorySlot.open(options)).from).toBe(8);
  });

  it.each([
    ['{"from":3,"samples":[[1,4,"0/10"]]}', 3, 0],
    ['{"from":3}', 3, 1],
    ['{"from":3,"samples":[[1,4,"x"]]}', 3, 1],
    ['{"from":-3}', 5, 1],
    ['{"from":', 5, 1],
  ])('with the text %s promises history from %i, and causes %i warnings', async (text, from, warnings) => {
    const { server, options } = await setUp();
    server.hasSlot = true;
    await writeFile(options.file, text);
    expect((await HistorySlot.open(options)).from).toBe(from);
    expect(options.log.warn).toHaveBeenCalledTimes(warnings);
  });

  it("advances past a transaction's writes only after the transaction has ended", async () => {
    const { done, server, options } = await setUp();
    const slot = await HistorySlot.open(options);
    const advance = () => slot.advance(() => logIndex(8), options.committed, logIndex(9), RETENTION);

    Object.assign(server, { position: '0/9000000', oldest: '700', age: 3 });
    await advance();
    expect(done).not.toContain('moved on');

    Object.assign(server, { oldest: '703', age: 1 });
    await advance();
    expect(done).toContain('moved on');
  });

  it.each([
    { hours: 24, restartsAt: [] },
    { hours: 24, restartsAt: [10, 20] },
  ])(
    'stops retaining WAL for an absent node after $hours hours, with restarts at $restartsAt',
    async ({ hours, restartsAt }: { hours: number; restartsAt: number[] }) => {
      const { server, options } = await setUp();
      vi.mocked(durable.replaceDurably).mockImplementation((path, text) => writeFile(path, text as string));
      const retention = { wal: 2 ** 50, time: hours * 3_600_000 };
      const perHour = 180;
      let slot = await HistorySlot.open(options);
      let round = 0;
      for (; slot.from === 5 && round < 2 * hours * perHour; round++) {
        if (restartsAt.includes(round / perHour)) {
          server.now = 0;
          slot = await HistorySlot.open(options);
        }
        server.now += 3_600_000 / perHour;
        server.position = `${(round + 1).toString(16)}/0`;
        await slot.advance(() => logIndex(6 + round), options.committed, logIndex(5), retention);
      }
      expect(round / perHour).toBeCloseTo(hours, 1);
      expect(slot.from).toBe(6);
    },
  );

  it('pauses after a slow advance, unless the retention limit is exceeded', async () => {
    const { done, server, options } = await setUp();
    const slot = await HistorySlot.open(options);
    const movesOn = async (position: string, now: number) => {
      Object.assign(server, { position, now, stepTakes: 1000 });
      await slot.advance(() => logIndex(8), options.committed, logIndex(9), RETENTION);
      return done.splice(0).includes('moved on');
    };
    expect(await movesOn('0/9000000', 0)).toBe(true);
    expect(await movesOn('0/B000000', 6000)).toBe(false);
    expect(await movesOn('0/D000000', 22_000)).toBe(true);
    expect(await movesOn('1/D000000', 24_000)).toBe(true);
  });
});
