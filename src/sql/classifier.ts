import type { LRUCache } from 'lru-cache';
import type { Lsn } from '../runtime/ids.ts';
import { lruCache } from '../runtime/lru.ts';
import { MAX_EXAMINED, MAX_PARSED, THREADS } from './background.ts';
import type { BackgroundResult } from './background.ts';
import { NOTHING_HIDDEN } from './advisory-locks/advisory.ts';
import { classify } from './classify.ts';
import type { Statement } from './classify.ts';
import { GrammarFailure } from './text/grammar.ts';
import type { Charset } from './text/grammar.ts';
import { isAsciiSafe } from './text/encodings.ts';
import { examine } from './lexer.ts';
import type { LexicalKind } from './lexer.ts';
import { hashNames, isIncomplete } from './names.ts';
import type { DefersTriggers, NameHashes, SafetyNames, SessionDependence } from './names.ts';
import { NO_READ_ONLY_WRITERS, type ReadOnlyWriters } from './read-only-writes.ts';
import { HashedSideEffects } from './side-effects.ts';
import type { WordHashes } from './side-effects.ts';
import { UnsafeSince } from './unsafe-since.ts';
import { charsetOf, lenient } from './text/reading.ts';
import type { LexicalSettings } from './text/reading.ts';
import { MAX_REPEATED_WORDS, repeatedWords } from './repeated-words.ts';
import { refuseIfTooDeep } from './schema/size-limit.ts';
import { hashName, mayRespellName } from './hash-name.ts';
import type { SequenceNames } from './sequences/last-value.ts';
import { NO_STORED_XIDS, tokensOf, type StoredXids } from './stored-xids.ts';
import type { SchemaEffects } from './session-effects.ts';

/** The longest text to cache, in bytes. Longer texts seldom repeat, and would push useful entries out of the cache. */
const MAX_CACHED_LENGTH = 8192;
const MAX_CACHED = 1000;

export type Classified =
  | { readonly type: 'statements'; readonly statements: readonly Statement[] }
  | { readonly type: 'syntax-error' }
  /** The text is too long or too deeply nested for this thread. The caller must use `classifyLater`. */
  | { readonly type: 'later' };

const STANDARD: LexicalSettings = { encoding: 'UTF8', standardStrings: true };

const NO_NAMES: ReadonlySet<number> = new Set();

let count = 0;

/**
 * Classifies the query texts of one database. `examine` tries the fast lexer; if that is inconclusive, `classify`
 * parses the text and caches the result. The header of classify.ts explains how to add a kind of statement.
 */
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
  #sideEffects: HashedSideEffects | undefined;

  /**
   * `safety` returns the functions and relations that may write or lock, and must return a new object whenever they
   * change. `followLocks` is true if advisory locks are cluster-wide.
   */
  constructor(safety: () => SafetyNames, followLocks = false, cacheSize = MAX_CACHED) {
    this.#parsed = cacheSize > 0 ? lruCache(cacheSize) : undefined;
    this.#safety = safety;
    this.#followLocks = followLocks;
  }

  /** Whether the advisory locks of this classifier's sessions apply across the cluster. */
  get followsLocks(): boolean {
    return this.#followLocks;
  }

  /** Whether a transaction may have taken advisory locks that the text of its statements does not show. */
  get hidesAdvisoryLocks(): boolean {
    if (!this.#followLocks) return false;
    const { hiddenAdvisory, changingSince } = this.#safety();
    return changingSince !== undefined || (hiddenAdvisory?.functions.size ?? 0) > 0;
  }

  /** Whether a statement may take advisory locks whatever its text, for example through a trigger. */
  get firesAdvisoryLocks(): boolean {
    if (!this.#followLocks) return false;
    const { hiddenAdvisory, changingSince } = this.#safety();
    return changingSince !== undefined || hiddenAdvisory?.fires === true;
  }

  /** The functions that take advisory locks, directly or by calling other functions. */
  get lockingFunctions(): ReadonlySet<string> {
    return (this.#safety().hiddenAdvisory ?? NOTHING_HIDDEN).functions;
  }

  /** Whether the conversion of a literal may write, as through the check of a domain. */
  get hasVolatileTypes(): boolean {
    return (this.#safety().volatileTypes?.size ?? 0) > 0 || this.readOnlyWriters.areImplicit;
  }

  get readOnlyWriters(): ReadOnlyWriters {
    return this.#safety().readOnlyWriters ?? NO_READ_ONLY_WRITERS;
  }

  /** True until the catalogs show otherwise. */
  get hasEventTriggers(): boolean {
    return this.#safety().hasEventTriggers ?? true;
  }

  get sequenceNames(): SequenceNames | undefined {
    return this.#safety().sequenceNames;
  }

  get storedXids(): StoredXids {
    return this.#safety().storedXids ?? NO_STORED_XIDS;
  }

  get sessionEffects(): SchemaEffects | undefined {
    return this.#safety().sessionEffects;
  }

  /** Whether `sequenceNames`, `storedXids` and `sessionEffects` may lack an object that exists. */
  get isIncomplete(): boolean {
    return isIncomplete(this.#safety());
  }

  /** Whether a text may name a sequence, or an object that concerns stored transaction IDs. */
  namesWatched(text: Buffer): boolean {
    const { watched, sequences } = this.#names();
    return tokensOf(text.toString())
      .map(hashName)
      .some((hash) => watched.has(hash) || sequences.has(hash));
  }

  examine(bytes: Buffer, start: number, end: number): LexicalKind {
    // The text is too long even for the lexer. `classify` will defer it to the background thread.
    if (end - start > MAX_EXAMINED) return 'parse';
    const names = this.#names();
    const verdict = examine(bytes, start, end, names);
    if (verdict !== 'read') return verdict;
    if (names.operators.some((operator) => bytes.subarray(start, end).includes(operator))) return 'parse';
    if (names.hasRespelledWriters && mayRespellName(bytes.toString('latin1', start, end))) return 'parse';
    if (this.#writing.size === 0) return verdict;
    // The text looks like a read. But if an earlier run of it tried to write, its effects are unknown, so assume that
    // it also locks rows.
    return this.#writing.get(bytes.toString('latin1', start, end)) === undefined ? 'read' : 'locking';
  }

  /** An object whose identity changes whenever the schema may have changed. */
  get edition(): object {
    return this.#safety();
  }

  /**
   * Returns the tracker that shows whether a prepared statement, classified as a read, may write after a schema change.
   */
  get unsafeSince(): Pick<UnsafeSince, 'edition' | 'affects'> {
    this.#names();
    return this.#unsafeSince;
  }

  /**
   * Returns a hash of each word in a query text, or undefined if the text is too long or the lexer alone cannot
   * classify it. If the parser has found that the text only takes advisory locks with known keys (`isLock`), the lexer
   * continues after those calls.
   */
  words(
    bytes: Buffer,
    start: number,
    end: number,
    { encoding, standardStrings }: LexicalSettings,
    isLock = false,
  ): WordHashes | undefined {
    if (end - start > MAX_EXAMINED || !standardStrings || !isAsciiSafe(encoding)) return undefined;
    const words: number[] = [];
    const names = isLock ? { ...this.#names(), needsParser: NO_NAMES } : this.#names();
    return examine(bytes, start, end, names, words) === 'parse' ? undefined : words;
  }

  /**
   * The side-effect analysis of the schema. Returns the same object until the schema changes, and undefined during a
   * schema change.
   */
  get sideEffects(): HashedSideEffects | undefined {
    const { sideEffects, changingSince } = this.#safety();
    if (sideEffects === undefined || changingSince !== undefined) return undefined;
    if (this.#sideEffects?.source !== sideEffects) this.#sideEffects = new HashedSideEffects(sideEffects);
    return this.#sideEffects;
  }

  /** Remembers a text that was sent as a read and failed because it tried to write. Next time it runs as a write. */
  learnWriting(bytes: Buffer, start: number, end: number): void {
    if (end - start <= MAX_CACHED_LENGTH) this.#writing.set(bytes.toString('latin1', start, end), true);
  }

  /** Parses and classifies a text. The caller must first normalize its encoding and escapes with `readable`. */
  classify(text: Uint8Array, reading = STANDARD): Classified {
    if (text.length > MAX_PARSED) return { type: 'later' };
    // Called for its side effect: it clears the cache if a schema change has made the cached results stale.
    this.#names();
    const charset = charsetOf(reading);
    const key = charset + Buffer.from(text.buffer, text.byteOffset, text.length).toString('latin1');
    const known = this.#parsed?.get(key);
    if (known !== undefined) return known;
    const result = this.#parse(text, charset);
    if (text.length <= MAX_CACHED_LENGTH && result.type !== 'later') this.#parsed?.set(key, result);
    return result;
  }

  /** Frees the background threads' copies of this database's catalog data. The classifier remains usable. */
  release(): void {
    THREADS.release(this.#number);
  }

  /**
   * Classifies a text of any size in the background thread. Rejects with BackgroundFailure
   * if the thread fails. `signal` stops the work.
   */
  classifyLater(text: Uint8Array, reading: LexicalSettings, signal?: AbortSignal): Promise<BackgroundResult> {
    const names = { safety: this.#safety(), followsLocks: this.#followLocks };
    return THREADS.classify({ classifier: this.#number, names, text, reading }, signal);
  }

  #parse(text: Uint8Array, charset: Charset): Classified {
    if (repeatedWords(text) > MAX_REPEATED_WORDS || refuseIfTooDeep(text) !== undefined) return { type: 'later' };
    const hidden = this.#followLocks ? (this.#safety().hiddenAdvisory ?? NOTHING_HIDDEN) : undefined;
    try {
      const { migrating } = this.#safety();
      const statements =
        classify(text, hidden, charset, migrating) ?? classify(lenient(text), hidden, charset, migrating);
      return statements === undefined ? { type: 'syntax-error' } : { type: 'statements', statements };
    } catch (error) {
      // A RangeError is a stack overflow during a traversal of the tree.
      if (error instanceof GrammarFailure || error instanceof RangeError) return { type: 'later' };
      throw error;
    }
  }

  /**
   * The session state that other nodes need to replay a write. Undefined if they need none, and `unknown` if the
   * catalogs have not been read since the last schema change.
   */
  get dependsOnSession(): SessionDependence | 'unknown' | undefined {
    const { dependsOnSession, changingSince } = this.#safety();
    return changingSince === undefined ? dependsOnSession : 'unknown';
  }

  /** Whether users' triggers may run during COMMIT; `unknown` until the catalogs are read after a schema change. */
  get defersTriggers(): DefersTriggers | 'unknown' {
    const { defersTriggers = false, changingSince } = this.#safety();
    return changingSince === undefined ? defersTriggers : 'unknown';
  }

  /**
   * The LSN since which the cached catalog data may be stale. Defined only between a schema change and the next reading
   * of the catalogs.
   */
  get changingSince(): Lsn | undefined {
    return this.#safety().changingSince;
  }

  /** Whether the catalogs are read only when a session asks for the schema model. */
  get isDeferred(): boolean {
    return this.#safety().isDeferred === true;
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
