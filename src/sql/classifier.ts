import type { LRUCache } from 'lru-cache';
import type { Lsn } from '../runtime/ids.ts';
import { lruCache } from '../runtime/lru.ts';
import { BackgroundThread } from './background.ts';
import type { Judged } from './background.ts';
import { NOTHING_HIDDEN } from './advisory.ts';
import { classify } from './classify.ts';
import type { Statement } from './classify.ts';
import { GrammarFailure } from './grammar.ts';
import type { Charset } from './grammar.ts';
import { isSafe } from './encodings.ts';
import { examine } from './lexer.ts';
import type { Verdict } from './lexer.ts';
import { hashNames } from './names.ts';
import type { DefersTriggers, NameHashes, SafetyNames, SessionDependence } from './names.ts';
import { HashedReach } from './reach.ts';
import type { Words } from './reach.ts';
import { UnsafeSince } from './unsafe-since.ts';
import { charsetOf, lenient } from './reading.ts';
import type { Reading } from './reading.ts';
import { MOST_REPEATED_WORDS, repeatedWords } from './repeated-words.ts';

/** Longer texts are rare and each different: they would only push the others out. */
const MAX_CACHED_LENGTH = 8192;
const MAX_CACHED = 1000;
/** Bytes. Nothing else runs while a text is judged here: the lexer takes some 8 ns a byte, the parser 150. */
const MAX_EXAMINED = 256 * 1024;
const MAX_PARSED = 16 * 1024;

export type Classified =
  | { readonly type: 'statements'; readonly statements: readonly Statement[] }
  | { readonly type: 'syntax-error' }
  /** It would take too long here, or is nested too deeply for this thread: `classifyLater` can tell. */
  | { readonly type: 'later' };

const STANDARD: Reading = { encoding: 'UTF8', standardStrings: true };

const THREAD = new BackgroundThread();
let count = 0;

/** Judges query texts of one database: the lexer first, the parser behind a cache where the lexer can't tell. */
export class Classifier {
  readonly #number = ++count;
  readonly #safety: () => SafetyNames;
  readonly #followLocks: boolean;
  readonly #parsed: LRUCache<string, Classified> | undefined;
  /** Texts that looked like reads and turned out to write. */
  readonly #writing = lruCache<true>(MAX_CACHED);
  readonly #unsafeSince = new UnsafeSince();
  #hashedFrom: SafetyNames | undefined;
  #hashes: NameHashes | undefined;
  #reach: HashedReach | undefined;

  /**
   * `safety` may answer another object at any time; the same object means the same names. `followLocks`: advisory locks
   * are the cluster's.
   */
  constructor(safety: () => SafetyNames, followLocks = false, cacheSize = MAX_CACHED) {
    this.#parsed = cacheSize > 0 ? lruCache(cacheSize) : undefined;
    this.#safety = safety;
    this.#followLocks = followLocks;
  }

  /** A transaction may have taken advisory locks that no text shows. */
  get hidesAdvisoryLocks(): boolean {
    if (!this.#followLocks) return false;
    const { hiddenAdvisory, changingSince } = this.#safety();
    return changingSince !== undefined || (hiddenAdvisory?.functions.size ?? 0) > 0;
  }

  /** Any statement may take some, by a trigger for one. */
  get firesAdvisoryLocks(): boolean {
    if (!this.#followLocks) return false;
    const { hiddenAdvisory, changingSince } = this.#safety();
    return changingSince !== undefined || hiddenAdvisory?.fires === true;
  }

  /** The functions that take advisory locks, directly or through others. */
  get lockingFunctions(): ReadonlySet<string> {
    return (this.#safety().hiddenAdvisory ?? NOTHING_HIDDEN).functions;
  }

  /** The functions that take an advisory lock for the session and release it. */
  get releasingFunctions(): ReadonlySet<string> {
    return (this.#safety().hiddenAdvisory ?? NOTHING_HIDDEN).releasing;
  }

  /** Those may have keys that are made of object ids. */
  get hidesLocksByOid(): boolean {
    return (this.#safety().hiddenAdvisory?.byOid.size ?? 0) > 0;
  }

  examine(bytes: Buffer, start: number, end: number): Verdict {
    // Whatever it is, it is nothing for this thread.
    if (end - start > MAX_EXAMINED) return 'parse';
    const names = this.#names();
    const verdict = examine(bytes, start, end, names);
    if (verdict !== 'read') return verdict;
    if (names.operators.some((operator) => bytes.subarray(start, end).includes(operator))) return 'parse';
    if (this.#writing.size === 0) return verdict;
    // What it does is not to be seen in it.
    return this.#writing.get(bytes.toString('latin1', start, end)) === undefined ? 'read' : 'locking';
  }

  /** Another object whenever the schema may have changed. */
  get edition(): object {
    return this.#safety();
  }

  /** Up to date with the names by which texts are judged now. */
  get unsafeSince(): Pick<UnsafeSince, 'edition' | 'affects'> {
    this.#names();
    return this.#unsafeSince;
  }

  /** Of a short text that the lexer understands; else undefined. */
  words(bytes: Buffer, start: number, end: number, { encoding, standardStrings }: Reading): Words | undefined {
    if (end - start > MAX_EXAMINED || !standardStrings || !isSafe(encoding)) return undefined;
    const words: number[] = [];
    return examine(bytes, start, end, this.#names(), words) === 'parse' ? undefined : words;
  }

  /** The same object until the schema changes; undefined while it does. */
  get reach(): HashedReach | undefined {
    const { reach, changingSince } = this.#safety();
    if (reach === undefined || changingSince !== undefined) return undefined;
    if (this.#reach?.source !== reach) this.#reach = new HashedReach(reach);
    return this.#reach;
  }

  /** To be called when the server refused a statement that was passed on as a read, because it tried to write. */
  learnWriting(bytes: Buffer, start: number, end: number): void {
    if (end - start <= MAX_CACHED_LENGTH) this.#writing.set(bytes.toString('latin1', start, end), true);
  }

  /** `text` is a readable one (reading.ts). */
  classify(text: Uint8Array, reading: Reading = STANDARD): Classified {
    if (text.length > MAX_PARSED) return { type: 'later' };
    // What was parsed was judged by the names there were.
    this.#names();
    const charset = charsetOf(reading);
    const key = charset + Buffer.from(text.buffer, text.byteOffset, text.length).toString('latin1');
    const known = this.#parsed?.get(key);
    if (known !== undefined) return known;
    const result = this.#parse(text, charset);
    if (text.length <= MAX_CACHED_LENGTH && result.type !== 'later') this.#parsed?.set(key, result);
    return result;
  }

  /** Frees the background thread's copy of the names. The classifier remains usable. */
  release(): void {
    THREAD.release(this.#number);
  }

  /** Any text, in a thread of its own. Undefined for a syntax error; rejects with NotJudged. */
  classifyLater(text: Uint8Array, reading: Reading): Promise<Judged> {
    const names = { safety: this.#safety(), followsLocks: this.#followLocks };
    return THREAD.judge(this.#number, names, text, reading);
  }

  #parse(text: Uint8Array, charset: Charset): Classified {
    if (repeatedWords(text) > MOST_REPEATED_WORDS) return { type: 'later' };
    const hidden = this.#followLocks ? (this.#safety().hiddenAdvisory ?? NOTHING_HIDDEN) : undefined;
    try {
      const { migrating } = this.#safety();
      const statements =
        classify(text, hidden, charset, migrating) ?? classify(lenient(text), hidden, charset, migrating);
      return statements === undefined ? { type: 'syntax-error' } : { type: 'statements', statements };
    } catch (error) {
      // RangeError: the stack has overflown on the way through the tree.
      if (error instanceof GrammarFailure || error instanceof RangeError) return { type: 'later' };
      throw error;
    }
  }

  /**
   * Functions, triggers or views of the database lock rows or tables, so that no text tells whether a statement does.
   */
  get hidesLocks(): boolean {
    return this.#safety().hidesLocks;
  }

  /**
   * What the other nodes must know of the session that writes: undefined for nothing, `unknown` where nobody has looked
   * since the schema changed.
   */
  get dependsOnSession(): SessionDependence | 'unknown' | undefined {
    const { dependsOnSession, changingSince } = this.#safety();
    return changingSince === undefined ? dependsOnSession : 'unknown';
  }

  /** Whether triggers of users may run within COMMIT; `unknown` as above. */
  get defersTriggers(): DefersTriggers | 'unknown' {
    const { defersTriggers = false, changingSince } = this.#safety();
    return changingSince === undefined ? defersTriggers : 'unknown';
  }

  /** Since this position in the WAL they may, and nobody has looked yet. */
  get changingSince(): Lsn | undefined {
    return this.#safety().changingSince;
  }

  #names(): NameHashes {
    const names = this.#safety();
    if (this.#hashes === undefined || names !== this.#hashedFrom) {
      if (this.#hashedFrom?.hiddenAdvisory !== names.hiddenAdvisory) this.#parsed?.clear();
      const hashes = hashNames(names, this.#followLocks);
      this.#unsafeSince.update(this.#hashes ?? hashes, hashes);
      this.#hashes = hashes;
      this.#hashedFrom = names;
    }
    return this.#hashes;
  }
}
