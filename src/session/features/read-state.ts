import { PgError } from '../../runtime/errors.ts';
import type { LogIndex } from '../../runtime/ids.ts';
import { readBoolean } from '../../sql/transactions.ts';
import { READ_LEVELS } from '../../ports/reads.ts';
import type { ReadLevel, ReadNeeds, Reads } from '../../ports/reads.ts';

export const LEVEL_SETTING = 'multimaster.read_level';
export const AFTER_SETTING = 'multimaster.read_after';
export const LEASE_SETTING = 'multimaster.write_lease';

/** The values of the three settings. */
type Texts = readonly [level: string, after: string, lease: string];

/**
 * How new the reads of one session must be, as far as the session knows. PostgreSQL knows the settings, with all that
 * ALTER ROLE, SET LOCAL and savepoints do to them, and reports no change of them. So it is asked: at first, and again
 * before the next read once a statement has been run that may have changed them; in a block that holds such a statement
 * before each read, and once after its end. A session that asks for nothing pays one question when it connects. See
 * session/features/reads.ts.
 */
export class ReadState {
  /** The client has been told that this node is outside the cluster. */
  isWarned = false;
  /** Something is to be asked or waited for before the next read. */
  active = true;
  /** A statement that may have changed the settings was run, and PostgreSQL has not been asked since. */
  changed = true;
  /** The same, or it has been asked in a transaction that may undo the change yet. */
  unsettled = true;
  /** Changed only by `told`. */
  level: ReadLevel;
  /** `multimaster.write_lease`, which is read together with the others. Undefined if the session has not set it. */
  usesLease: boolean | undefined;
  #after: LogIndex | undefined;
  #keepsSnapshot: boolean | undefined;
  /** The highest index that was waited for. */
  #reached = 0;
  /** The values of the settings as PostgreSQL told them last, for putting them back. */
  #texts: Texts;

  constructor(level: ReadLevel) {
    this.level = level;
    this.#texts = [level, '', ''];
  }

  get texts(): Texts {
    return this.#texts;
  }

  /** True if the transaction in progress keeps its first snapshot; undefined while its isolation level is unknown. */
  get keepsSnapshot(): boolean | undefined {
    return this.#keepsSnapshot;
  }

  isolationShown(level: string | null | undefined): void {
    this.#keepsSnapshot = level !== 'read committed';
  }

  transactionEnded(): void {
    this.#keepsSnapshot = undefined;
  }

  /** A statement that may change the settings is about to run. */
  touch(): void {
    this.changed = true;
    this.unsettled = true;
    this.active = true;
  }

  /** Transaction control, savepoints included, is about to run: it may undo such a change. */
  control(): void {
    if (this.unsettled) this.changed = true;
  }

  /** What the next read must wait for; undefined for nothing. */
  get needs(): ReadNeeds | undefined {
    const strict = this.level === 'strict';
    return strict || this.#after !== undefined ? { strict, after: this.#after } : undefined;
  }

  /**
   * What PostgreSQL says the settings are; `inBlock`: in a transaction, which may undo them. Answers why they can't be
   * that.
   */
  told([level, after, lease]: Texts, inBlock: boolean, reads: Reads): PgError | undefined {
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

  /** This node has committed what the read waited for. */
  satisfied(): void {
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
