/** Reads the log from disk at startup, and distinguishes a torn last write from damage to durable records. */
import { join } from 'node:path';
import type { LogIndex } from '../runtime/ids.ts';
import type { Entry, Snapshot } from './core/entries.ts';
import type { HardState } from './core/types.ts';
import type { Disk } from './disk.ts';
import { decodeRecord, findProofOfDamage, type Decoded, type LogRecord } from './log-records.ts';

/**
 * Durable data of the log have been damaged. The node must not take part in Raft with the rest of the log, because it
 * may have acknowledged entries that are now lost. The node must be cloned again, or its disk restored.
 */
export class LogCorruption extends Error {
  readonly file: string;
  readonly offset: number;

  constructor(file: string, offset: number, what: string) {
    super(`decision log is damaged: ${what} (${file}, offset ${offset})`);
    this.name = 'LogCorruption';
    this.file = file;
    this.offset = offset;
  }
}

const NAME = /^log-(\d{10})$/;

export const segmentName = (segment: number): string => `log-${String(segment).padStart(10, '0')}`;

export interface RecoveredSegment {
  readonly segment: number;
  /** The highest index ever written to this segment. The file can be removed once a snapshot covers that index. */
  readonly maxIndex: LogIndex;
}

export interface Recovered {
  readonly hardState: HardState;
  readonly entries: Entry[];
  /** The segments, in order and without gaps. Empty for a new log. */
  readonly segments: RecoveredSegment[];
  /** Segments that were being removed when the process ended. */
  readonly leftovers: string[];
  /** The offset at which the last segment's valid records end. */
  readonly end: number;
  /** Whether a partial write follows `end`, and must be removed. */
  readonly tornTail: boolean;
  /** Whether the last segment ends with the record that marks it as full. */
  readonly sealed: boolean;
}

export async function recover(disk: Disk, directory: string, snapshot: Snapshot | null): Promise<Recovered> {
  const numbers = (await disk.list(directory))
    .map((name) => Number(NAME.exec(name)?.[1] ?? 0))
    .filter((n) => n > 0)
    .sort((a, b) => a - b);
  let first = numbers.length - 1;
  while (first > 0 && numbers[first - 1] === numbers[first] - 1) first--;
  const replay = new Replay(snapshot);
  const segments: RecoveredSegment[] = [];
  let tail: Tail = { end: 0, torn: false, sealed: false };
  for (const [i, segment] of numbers.slice(Math.max(first, 0)).entries()) {
    const path = join(directory, segmentName(segment));
    const last = segment === numbers.at(-1);
    replay.beginSegment(path, segment, i === 0);
    tail = scan(path, Buffer.from(await disk.read(path)), last, replay);
    segments.push({ segment, maxIndex: replay.maxIndex });
  }
  return {
    hardState: replay.hardState,
    entries: replay.entries,
    segments,
    leftovers: numbers.slice(0, Math.max(first, 0)).map(segmentName),
    end: tail.end,
    tornTail: tail.torn,
    sealed: tail.sealed,
  };
}

interface Tail {
  readonly end: number;
  readonly torn: boolean;
  readonly sealed: boolean;
}

/** Passes every valid record of one segment to `replay`. Only the last segment may lack the end marker, `seal`. */
function scan(path: string, bytes: Buffer, last: boolean, replay: Replay): Tail {
  let at = 0;
  let sealed = false;
  for (;;) {
    const decoded = read(path, bytes, at);
    if (decoded === null) break;
    if (sealed) throw new LogCorruption(path, at, 'a record follows the seal');
    replay.record(decoded.record, at);
    sealed = decoded.record.kind === 'seal';
    at = decoded.next;
  }
  if (at === 0) throw new LogCorruption(path, 0, 'the segment has no header');
  if (!last && !sealed) throw new LogCorruption(path, at, 'a segment other than the last is truncated');
  const proof = findProofOfDamage(bytes, at);
  if (proof !== null) throw new LogCorruption(path, at, `invalid record, followed by a valid one at ${proof}`);
  return { end: at, torn: !isZero(bytes.subarray(at)), sealed };
}

function read(path: string, bytes: Buffer, at: number): Decoded | null {
  try {
    return decodeRecord(bytes, at);
  } catch (error) {
    throw new Error(`could not read ${path}: ${(error as Error).message}`, { cause: error });
  }
}

/**
 * Whether all bytes are zero. Comparing the buffer with itself, shifted by one byte, runs in native code. A JavaScript
 * loop over a whole segment would take 0.1 s.
 */
function isZero(bytes: Buffer): boolean {
  return bytes.length === 0 || (bytes[0] === 0 && bytes.subarray(1).equals(bytes.subarray(0, -1)));
}

/** Rebuilds the log and the hard state by applying records in order. Skips entries that the snapshot covers. */
class Replay {
  readonly entries: Entry[] = [];
  readonly #snapshotIndex: LogIndex;
  #hardState: HardState = { term: 0, votedFor: null };
  #maxIndex = 0 as LogIndex;
  #path = '';
  #segment = 0;
  #isFirst = true;

  constructor(snapshot: Snapshot | null) {
    this.#snapshotIndex = snapshot?.index ?? (0 as LogIndex);
  }

  get hardState(): HardState {
    return this.#hardState;
  }

  get maxIndex(): LogIndex {
    return this.#maxIndex;
  }

  beginSegment(path: string, segment: number, isFirst: boolean): void {
    this.#path = path;
    this.#segment = segment;
    this.#isFirst = isFirst;
    this.#maxIndex = 0 as LogIndex;
  }

  record(record: LogRecord, offset: number): void {
    if ((record.kind === 'header') !== (offset === 0)) this.#damaged(offset, 'a header is missing or misplaced');
    switch (record.kind) {
      case 'header':
        if (record.segment !== this.#segment) this.#damaged(offset, `this is segment ${record.segment}`);
        if (this.#isFirst && record.previousIndex > this.#snapshotIndex) {
          this.#damaged(offset, `what precedes entry ${record.previousIndex + 1} is missing`);
        }
        {
          this.#setHardState(record.hardState, offset);
          return;
        }
      case 'hardState': {
        this.#setHardState(record.hardState, offset);
        return;
      }
      case 'truncate':
        while ((this.entries.at(-1)?.index ?? 0) >= record.from) this.entries.pop();
        return;
      case 'entry': {
        this.#entry(record.entry, offset);
        return;
      }
      case 'seal':
        return;
    }
  }

  #entry(entry: Entry, offset: number): void {
    if (entry.index > this.#maxIndex) this.#maxIndex = entry.index;
    if (entry.index <= this.#snapshotIndex) return;
    const expected = (this.entries.at(-1)?.index ?? this.#snapshotIndex) + 1;
    if (entry.index !== expected) this.#damaged(offset, `entry ${entry.index} where ${expected} was expected`);
    this.entries.push(entry);
  }

  #setHardState(hardState: HardState, offset: number): void {
    if (hardState.term < this.#hardState.term) this.#damaged(offset, 'the term falls');
    this.#hardState = hardState;
  }

  #damaged(offset: number, what: string): never {
    throw new LogCorruption(this.#path, offset, what);
  }
}
