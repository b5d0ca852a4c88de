/**
 * The Raft log in memory: a snapshot followed by entries. All entries after `#base` are kept, so memory use depends on
 * how often the caller compacts. Every change is also recorded for storage, and `takeUnsaved` collects the changes once
 * per step.
 */
import type { LogIndex } from '../../runtime/ids.ts';
import { invariant } from './invariant.ts';
import type { Entry, Snapshot } from './entries.ts';
import type { PersistBatch } from './types.ts';
import { VoterLists, type VoterCodec } from './voter-lists.ts';

type Unsaved = Pick<PersistBatch, 'truncateFrom' | 'snapshot' | 'entries'>;

const at = (n: number): LogIndex => n as LogIndex;

export class RaftLog {
  readonly voters: VoterLists;
  /**
   * The index and term just before the first entry in memory. This can be older than the snapshot, because compaction
   * keeps some entries for followers that are slightly behind.
   */
  #base: { index: LogIndex; term: number };
  #entries: Entry[];
  #snapshot: Snapshot | null;
  /** The commit index, which never decreases. Entries up to it are permanent on a majority, and never truncated. */
  #commit: LogIndex;
  #uncommittedBytes = 0;
  #truncateFrom: LogIndex | null = null;
  #unsaved: Entry[] = [];
  #received: Snapshot | null = null;

  constructor(snapshot: Snapshot | null, entries: readonly Entry[], codec?: VoterCodec) {
    this.voters = new VoterLists(codec);
    if (snapshot !== null) this.voters.reset(snapshot);
    this.#snapshot = snapshot;
    this.#base = { index: snapshot?.index ?? at(0), term: snapshot?.term ?? 0 };
    this.#commit = this.#base.index;
    this.#entries = [];
    for (const entry of entries) this.#push(entry);
  }

  get firstIndex(): LogIndex {
    return at(this.#base.index + 1);
  }

  get lastIndex(): LogIndex {
    return at(this.#base.index + this.#entries.length);
  }

  get lastTerm(): number {
    return this.#entries.at(-1)?.term ?? this.#base.term;
  }

  get commit(): LogIndex {
    return this.#commit;
  }

  /** Payload bytes of the entries after the commit index. */
  get uncommittedBytes(): number {
    return this.#uncommittedBytes;
  }

  get snapshot(): Snapshot | null {
    return this.#snapshot;
  }

  /** Returns the term of an entry, or null if the entry is compacted or does not exist yet. Index 0 has term 0. */
  termAt(index: LogIndex): number | null {
    if (index === this.#base.index) return this.#base.term;
    return this.#entries[index - this.#base.index - 1]?.term ?? null;
  }

  /** Returns the entries `from` to `to` inclusive, limited to `maxBytes` of payload. The first entry may exceed it. */
  slice(from: LogIndex, to: LogIndex, maxBytes = Infinity): Entry[] {
    invariant(from >= this.firstIndex && to <= this.lastIndex, () => `entries ${from} to ${to} are not in the log`);
    const start = from - this.firstIndex;
    const limit = to - this.firstIndex + 1;
    let end = start;
    for (let bytes = 0; end < limit; end++) {
      bytes += this.#entries[end].payload.length;
      if (bytes > maxBytes && end > start) break;
    }
    return this.#entries.slice(start, end);
  }

  /**
   * Finds the last entry that could match another node's log, given that the other log has `term` at `index`. That is
   * the last entry at or before `index` whose term is at most `term`. If the search reaches a compacted entry, it
   * returns that index with a null term.
   */
  lastNotAfter(index: LogIndex, term: number): { index: LogIndex; term: number | null } {
    for (let i = Math.min(index, this.lastIndex); i >= 0; i--) {
      const own = this.termAt(at(i));
      if (own === null || own <= term) return { index: at(i), term: own };
    }
    return { index: at(0), term: 0 };
  }

  /** Appends a new entry on the leader. */
  append(term: number, payload: Uint8Array): Entry {
    const entry = { index: at(this.lastIndex + 1), term, payload };
    this.#push(entry);
    this.#unsaved.push(entry);
    return entry;
  }

  /**
   * Merges the leader's entries into a follower's log. The caller has checked that the preceding position matches. The
   * log is truncated only at a conflicting entry, because a delayed message must not remove newer entries (Raft thesis,
   * section 3.5).
   */
  merge(entries: readonly Entry[]): void {
    const fresh = entries.findIndex((entry) => this.termAt(entry.index) !== entry.term);
    if (fresh === -1) return;
    const from = entries[fresh].index;
    if (from <= this.lastIndex) {
      invariant(from > this.#commit, () => `entry ${from} is to be replaced but ${this.#commit} is committed`);
      for (const removed of this.#entries.splice(from - this.firstIndex))
        this.#uncommittedBytes -= removed.payload.length;
      this.voters.truncate(from);
      this.#truncateFrom = from;
    }
    for (const entry of entries.slice(fresh)) {
      this.#push(entry);
      this.#unsaved.push(entry);
    }
  }

  commitTo(index: LogIndex): void {
    invariant(index >= this.#commit, () => `commit index falls from ${this.#commit} to ${index}`);
    invariant(index <= this.lastIndex, () => `commit index ${index} is past the log's end ${this.lastIndex}`);
    for (let i = this.#commit + 1; i <= index; i++) {
      this.#uncommittedBytes -= this.#entries[i - this.firstIndex].payload.length;
    }
    this.#commit = index;
  }

  /** Replaces the whole log with the leader's snapshot, which must be ahead of the local commit index. */
  reset(snapshot: Snapshot): void {
    invariant(snapshot.index > this.#commit, () => `snapshot ${snapshot.index} is behind commit ${this.#commit}`);
    this.#snapshot = snapshot;
    this.#base = { index: snapshot.index, term: snapshot.term };
    this.#entries = [];
    this.#commit = snapshot.index;
    this.#uncommittedBytes = 0;
    this.voters.reset(snapshot);
    this.#received = snapshot;
  }

  /** Replaces the entries up to `index` with a snapshot of `state`. The last `retain` of them stay in memory. */
  compact(index: LogIndex, state: Uint8Array, retain: number): Snapshot {
    const term = this.termAt(index);
    invariant(term !== null && index <= this.#commit, () => `cannot compact to ${index}, commit is ${this.#commit}`);
    invariant(index > (this.#snapshot?.index ?? 0), () => `compacting to ${index} twice`);
    const snapshot = { index, term, state };
    this.#snapshot = snapshot;
    const base = at(Math.max(this.#base.index, index - retain));
    const baseTerm = this.termAt(base);
    invariant(baseTerm !== null, 'the log has no entry at its new base');
    this.#entries = this.#entries.slice(base - this.#base.index);
    this.#base = { index: base, term: baseTerm };
    return snapshot;
  }

  takeUnsaved(): Unsaved {
    const taken = { truncateFrom: this.#truncateFrom, snapshot: this.#received, entries: this.#unsaved };
    this.#truncateFrom = null;
    this.#received = null;
    this.#unsaved = [];
    return taken;
  }

  #push(entry: Entry): void {
    invariant(entry.index === this.lastIndex + 1, () => `entry ${entry.index} after ${this.lastIndex}`);
    invariant(entry.term >= this.lastTerm, () => `entry ${entry.index} has term ${entry.term} after ${this.lastTerm}`);
    this.#entries.push(entry);
    this.voters.append(entry);
    this.#uncommittedBytes += entry.payload.length;
  }
}
