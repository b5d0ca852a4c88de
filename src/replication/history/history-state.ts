import { readFileSync } from 'node:fs';
import * as z from 'zod';
import { replaceDurably } from '../../runtime/durable-file.ts';
import { formatLsn, logIndex, parseLsn, type LogIndex } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { count } from '../../runtime/state-file.ts';
import type { Sample } from './wal-samples.ts';

/** The content of a history slot's state file in `data_dir`. */
export interface HistoryState {
  /** The slot has every commit whose log index is higher than this. */
  readonly from: LogIndex;
  readonly samples: readonly Sample[];
}

/**
 * A sampled WAL position, stored as [age in milliseconds, log index, LSN]. History expires by the age of these samples.
 * If they had timestamps instead, a clock jump or a weekend of downtime would expire the history before the other nodes
 * could ask for it.
 */
const SAMPLE = z.tuple([count, count, z.string().regex(/^[\dA-F]{1,8}\/[\dA-F]{1,8}$/i)]);
const SAMPLES = z.array(SAMPLE);
const STATE = z.looseObject({ from: count });

export function writeHistoryState(file: string, { from, samples }: HistoryState): Promise<void> {
  const now = performance.now();
  const stored = samples.map(({ at, index, position }) => [Math.round(now - at), index, formatLsn(position)]);
  return replaceDurably(file, JSON.stringify({ from, samples: stored }));
}

/** Reads the state file. Returns undefined if it is missing or damaged; the slot then serves only future commits. */
export function readHistoryState(file: string, log: Pick<Logger, 'warn'>): HistoryState | undefined {
  let state: z.infer<typeof STATE>;
  try {
    state = STATE.parse(JSON.parse(readFileSync(file, 'utf8')));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    if (!(error instanceof SyntaxError || error instanceof z.ZodError)) throw error;
    log.warn({ file }, 'could not read the damaged state file of a history slot: its history begins now');
    return undefined;
  }
  const { success, data = [] } = SAMPLES.safeParse(state['samples']);
  if (!success)
    log.warn({ file }, 'could not read the damaged WAL samples of a history slot: retention counts from now');
  const now = performance.now();
  const samples = data.map(([age, index, position]): Sample => ({
    at: now - age,
    index: logIndex(index),
    position: parseLsn(position),
    nextXid: 0n,
  }));
  return { from: logIndex(state.from), samples };
}
