import { readFileSync } from 'node:fs';
import { z } from 'zod';
import { replaceDurably } from '../../runtime/durable-file.ts';
import { formatLsn, logIndex, parseLsn, type LogIndex } from '../../runtime/ids.ts';
import { count } from '../../runtime/noted.ts';
import type { Sample } from './wal-samples.ts';

/** What `data_dir` records about a history slot. */
export interface HistoryNote {
  /** The slot has every commit with a higher index. */
  readonly from: LogIndex;
  readonly samples: readonly Sample[];
}

/**
 * A sample is stored with its age, not with a time of day. Otherwise a jump of the clock, or a weekend for which the
 * cluster was stopped, would discard the history before the other nodes could ask for it.
 */
const SAMPLE = z.tuple([count, count, z.string().regex(/^[\dA-F]{1,8}\/[\dA-F]{1,8}$/i)]);
const NOTE = z.object({ from: count, samples: z.array(SAMPLE).catch([]) });

export function writeNote(file: string, { from, samples }: HistoryNote): Promise<void> {
  const now = performance.now();
  const stored = samples.map(({ at, index, position }) => [Math.round(now - at), index, formatLsn(position)]);
  return replaceDurably(file, JSON.stringify({ from, samples: stored }));
}

/** Returns undefined if the note is missing or damaged. Then only later commits can be promised. */
export function readNote(file: string): HistoryNote | undefined {
  try {
    const { data } = NOTE.safeParse(JSON.parse(readFileSync(file, 'utf8')));
    if (data === undefined) return undefined;
    const now = performance.now();
    const samples = data.samples.map(([age, index, position]): Sample => ({
      at: now - age,
      index: logIndex(index),
      position: parseLsn(position),
      nextXid: 0n,
    }));
    return { from: logIndex(data.from), samples };
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT' || error instanceof SyntaxError) return undefined;
    throw error;
  }
}
