import { PgError } from '../../../runtime/errors.ts';
import type { LogIndex } from '../../../runtime/ids.ts';
import { readBoolean } from '../../../sql/transactions.ts';
import { READ_LEVELS } from '../../../ports/reads.ts';
import type { ReadLevel, ReadNeeds, Reads } from '../../../ports/reads.ts';

export const LEVEL_SETTING = 'multimaster.read_level';
export const AFTER_SETTING = 'multimaster.read_after';
export const LEASE_SETTING = 'multimaster.write_lease';

/** The values of the three settings. */
type SettingValues = readonly [level: string, after: string, lease: string];

/** What is known of the current transaction's snapshot. Once it is `taken`, the isolation level cannot change. */
type Snapshot = 'none' | 'taken' | 'of statement' | 'of transaction';

/**
 * A session's cache of multimaster.read_level, read_after and write_lease.
 *
 * The real values are in PostgreSQL, where ALTER ROLE, SET LOCAL and savepoints affect them. PostgreSQL does not report
 * their changes, so the session queries them:
 *
 * - at login, which is the only query for a session that never changes them;
 * - before the first read after a statement that may have changed them;
 * - if that statement is in a transaction block, before each later read of the block, and once after its end.
 */
export class ReadState {
  /** Whether the next read must first query the settings, or wait for commits. */
  active = true;
  /** Whether a statement may have changed the settings since they were last queried. */
  changed = true;
  /** Whether the cache may be stale. Unlike `changed`, this stays true as long as a rollback could undo the change. */
  unsettled = true;
  /** The session's read level. Only `applySettings` changes it. */
  level: ReadLevel;
  /** The value of `multimaster.write_lease`, or undefined if the session has not set it. */
  usesLease: boolean | undefined;
  #currentInput = 0;
  #after: LogIndex | undefined;
  #snapshot: Snapshot = 'none';
  /** The highest log index for which a read has already waited. */
  #reached = 0;
  /** The last valid values of the settings, which are restored if the client sets an invalid one. */
  #texts: SettingValues;

  constructor(level: ReadLevel) {
    this.level = level;
    this.#texts = [level, '', ''];
  }

  /** The position in the client's input up to which statements need not wait for commits in flight. */
  get currentInput(): number {
    return this.#currentInput;
  }

  inputIsCurrent(position: number): void {
    this.#currentInput = Math.max(this.#currentInput, position);
  }

  get texts(): SettingValues {
    return this.#texts;
  }

  get snapshot(): Snapshot {
    return this.#snapshot;
  }

  willTakeSnapshot(): void {
    this.#snapshot = 'taken';
  }

  isolationShown(level: string | null | undefined): void {
    this.#snapshot = level === 'repeatable read' || level === 'serializable' ? 'of transaction' : 'of statement';
  }

  forgetSnapshot(): void {
    this.#snapshot = 'none';
  }

  /** Called before a statement that may change the settings. */
  expectChange(): void {
    this.changed = true;
    this.unsettled = true;
    this.active = true;
  }

  /** Called before a transaction control or savepoint statement, which may undo a change of the settings. */
  expectTransactionControl(): void {
    if (this.unsettled) this.changed = true;
  }

  /** The conditions for which the next read must wait, or undefined if it can run at once. */
  get needs(): ReadNeeds | undefined {
    const strict = this.level === 'strict';
    return strict || this.#after !== undefined ? { strict, after: this.#after } : undefined;
  }

  /**
   * Validates and caches the settings that PostgreSQL has reported. Returns an error if a value is invalid. `inBlock`
   * means that they were read in a transaction block, which may still undo them.
   */
  applySettings([level, after, lease]: SettingValues, inBlock: boolean, reads: Reads): PgError | undefined {
    const known = level === '' ? reads.level : READ_LEVELS.find((one) => one === level.toLowerCase());
    if (known === undefined) return invalid(LEVEL_SETTING, level, `Available values: ${READ_LEVELS.join(', ')}.`);
    const index = after === '' ? undefined : reads.parseToken(after);
    if (after !== '' && index === undefined)
      return invalid(AFTER_SETTING, after, 'Use the result of multimaster.token() on another node of this cluster.');
    const usesLease = readBoolean(lease);
    if (lease !== '' && usesLease === undefined) return invalid(LEASE_SETTING, lease, 'Available values: on, off.');
    this.usesLease = usesLease;
    this.level = known;
    this.#after = index !== undefined && index > this.#reached ? index : undefined;
    this.#texts = [level, after, lease];
    this.changed = false;
    if (!inBlock) this.unsettled = false;
    this.#update();
    return undefined;
  }

  /** Records that this node has committed the transactions for which the input up to `position` has waited. */
  satisfied(position: number): void {
    if (this.level === 'strict') this.inputIsCurrent(position);
    this.#reached = Math.max(this.#reached, this.#after ?? 0);
    this.#after = undefined;
    this.#update();
  }

  #update(): void {
    this.active = this.unsettled || this.needs !== undefined;
  }
}

function invalid(name: string, value: string, hint: string): PgError {
  return new PgError('22023', `invalid value for parameter "${name}": "${value}"`, { hint });
}
