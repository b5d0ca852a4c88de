import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { Bookmark } from '../../../src/features/comparison/bookmark.ts';
import { Comparison } from '../../../src/features/comparison/comparison.ts';
import { nodeId } from '../../../src/runtime/ids.ts';
import { createLogger } from '../../../src/runtime/log.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

const HOUR = 3_600_000;

describe('the comparison after a restart', () => {
  const log = createLogger('fatal');
  let directory = '';
  beforeEach(() => {
    directory = makeTempDir('comparison');
  });
  afterEach(() => removeTempDir(directory));

  /** Returns the first chunks that a new proxy reads. Each table has two. */
  async function run(count: number, interval: number, tables = ['t', 'u']): Promise<string[]> {
    const chunks: string[] = [];
    const comparison: Comparison = new Comparison({
      log,
      bookmark: new Bookmark(directory, log),
      settings: () => ({ share: 100, interval }),
      databases: () => ['a', 'b'],
      nameOf: String,
      unguardedWrites: () => undefined,
      ownRole: 'postgres',
      comparesTypeOids: () => false,
      peers: () => [nodeId(2)],
      digests: { ask: () => Promise.resolve({}) },
      reader: {
        tables: () => Promise.resolve(tables),
        read: ({ database, table, after }) => {
          if (chunks.push(`${database}.${table ?? 'schema'}${after?.[0] ?? ''}`) === count) comparison.stop();
          return Promise.resolve({ through: table !== null && after === null ? ['2'] : null, buckets: {} });
        },
      },
    });
    comparison.start();
    await expect.poll(() => chunks.length, { timeout: 10_000 }).toBe(count);
    expect(comparison.status.completedAt).toBeNull();
    return chunks;
  }

  it('resumes at its chunk, and reports no pass before it has seen all tables again', async () => {
    expect((await run(8, 0)).at(-1)).toBe('b.t2');
    expect(await run(5, HOUR)).toEqual(['b.t2', 'b.u', 'b.u2', 'a.schema', 'a.t']);
  });

  it('resumes at the next table if its own was dropped', async () => {
    await run(3, 0);
    expect(await run(1, HOUR, ['s', 'u'])).toEqual(['a.u']);
  });

  it('does not restore a difference that was repaired while its table was being compared', async () => {
    const counts: number[] = [];
    const forget = (node: number, at: Date): void => {
      comparison.forget('a', 't', [node], at.toISOString());
      counts.push(comparison.status.differences.length);
    };
    const bookmark = new Bookmark(directory, log);
    await bookmark.write({ pausedAt: Date.now() - HOUR });
    const comparison: Comparison = new Comparison({
      log,
      bookmark,
      settings: () => ({ share: 100, interval: HOUR }),
      databases: () => ['a'],
      nameOf: String,
      unguardedWrites: () => undefined,
      ownRole: 'postgres',
      comparesTypeOids: () => false,
      peers: () => [nodeId(2)],
      digests: { ask: (_, { table, after }) => Promise.resolve(table === 't' && after === null ? { 1: 'x' } : {}) },
      reader: {
        tables: () => Promise.resolve(['t']),
        read: ({ table, after }) => {
          if (after !== null) {
            forget(3, new Date());
            forget(2, new Date(0));
            forget(2, new Date());
          }
          return Promise.resolve({ through: table !== null && after === null ? ['2'] : null, buckets: {} });
        },
      },
    });
    comparison.start();
    await expect.poll(() => comparison.status.completedAt, { timeout: 10_000 }).not.toBeNull();
    comparison.stop();
    expect([...counts, comparison.status.differences.length]).toEqual([1, 1, 0, 0]);
  });

  it('does not begin its pause again', async () => {
    await new Bookmark(directory, log).write({ pausedAt: Date.now() - HOUR });
    expect(await run(1, HOUR)).toEqual(['a.schema']);
  });

  it('begins at the start if its file is damaged', async () => {
    writeFileSync(join(directory, 'comparison.json'), '{"data');
    expect(await run(1, 0)).toEqual(['a.schema']);
  });
});
