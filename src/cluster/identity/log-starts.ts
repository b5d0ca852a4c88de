import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import * as z from 'zod';
import { replaceDurablySync } from '../../runtime/durable-file.ts';
import type { Logger } from '../../runtime/log.ts';
import { count, readStateFile, StateFileDamaged } from '../../runtime/state-file.ts';

/**
 * The last starts of a node with its decision log, the oldest first. Each has a random name, and the index at which the
 * log ended then. They show that a log was rolled back even after it has grown beyond its former length.
 */
export const LOG_STARTS = z.array(z.tuple([z.string(), count]));
export type LogStarts = z.infer<typeof LOG_STARTS>;

/** The starts are sent in one line of the handshake, which has a limit. */
const KEPT = 32;

/** Adds a start to those that are stored beside the log, and returns them all. Returns none if they cannot be stored. */
export function recordStart(dataDir: string, lastIndex: number, log: Pick<Logger, 'warn'>): LogStarts {
  const path = join(dataDir, 'raft', 'starts.json');
  try {
    const earlier = lastIndex === 0 ? [] : readStarts(path, log);
    const starts: LogStarts = [...earlier.slice(1 - KEPT), [randomBytes(6).toString('hex'), lastIndex]];
    replaceDurablySync(path, JSON.stringify(starts));
    return starts;
  } catch (error) {
    log.warn({ err: error }, 'could not record this start beside the decision log');
    return [];
  }
}

function readStarts(path: string, log: Pick<Logger, 'warn'>): LogStarts {
  try {
    return readStateFile(path, LOG_STARTS) ?? [];
  } catch (error) {
    if (!(error instanceof StateFileDamaged)) throw error;
    log.warn(`${error.message}; it begins again`);
    return [];
  }
}

/** Returns the lowest index at which the log has ended since the last of the `known` starts, if any of them is found. */
export function lowestSince(starts: LogStarts, known: readonly string[]): number {
  const at = starts.findLastIndex(([name]) => known.includes(name));
  return at === -1 ? Infinity : Math.min(...starts.slice(at + 1).map(([, last]) => last));
}
