import { EXTRA_ROWS } from '../../../catalog/sql/constants.ts';
import type { PgError } from '../../../runtime/errors.ts';
import type { StatementSink } from '../pipeline.ts';
import { tableName } from './statements.ts';

export const CHECK_VIOLATION = '23514';
const NOT_NULL_VIOLATION = '23502';

/**
 * Tracks the constraints that failed in one transaction's replay, and disables them in later attempts. The rows have
 * already passed them on the origin; see catalog/sql/replay/waived-checks.sql.
 */
export class WaivedChecks {
  #sink: StatementSink;
  /** The first violation in each table, by the table's qualified and quoted name. */
  readonly #failures = new Map<string, PgError>();
  readonly #open = new Set<string>();
  /** The tables whose deferrable keys are currently unchecked. Undefined until `waiveKeys` allows that. */
  #keys: Set<string> | undefined;
  readonly #isNext: boolean;
  /** True once a function has written rows, which may be that of a CHECK constraint. */
  mayWrite = false;
  #domains: 'checked' | 'waived' | 'open' = 'checked';

  /**
   * `isNext` means that all earlier log entries are committed. Only then may domain constraints be disabled. Disabling
   * a domain constraint locks it until the commit, which could deadlock with a replay that must commit first.
   */
  constructor(sink: StatementSink, isNext: boolean) {
    this.#sink = sink;
    this.#isNext = isNext;
  }

  /** Sends the statements of later attempts to another session. */
  moveTo(sink: StatementSink): void {
    this.#sink = sink;
  }

  /** Marks the violated CHECK or NOT NULL constraint to be disabled. Returns whether a retry may now succeed. */
  waive(error: PgError): boolean {
    if (error.message === EXTRA_ROWS && !this.mayWrite) return (this.mayWrite = true);
    if (this.#isNext && this.#domains === 'checked' && violatesDomain(error)) {
      this.#domains = 'waived';
      return true;
    }
    const table = violatedTable(error);
    if (table === undefined || this.#failures.has(table)) return false;
    this.#failures.set(table, error);
    return true;
  }

  /**
   * Handles PostgreSQL's error "cannot fire deferred trigger within security-restricted operation". Deferrable keys are
   * checked by such triggers, so later attempts disable those keys. Returns whether a retry may now succeed.
   */
  waiveKeys({ fields }: PgError): boolean {
    if (this.#keys !== undefined || fields['R'] !== 'afterTriggerMarkEvents') return false;
    this.#keys = new Set();
    return true;
  }

  /**
   * Returns the error for the client: the first violation in the same table, if any. Later attempts replace the table's
   * constraints with temporary ones, so their errors have the wrong constraint name.
   */
  original(error: PgError): PgError {
    return this.#failures.get(violatedTable(error) ?? '') ?? error;
  }

  /** Marks all constraints as enabled. Call this before each attempt. */
  begin(): void {
    this.#open.clear();
    this.#keys?.clear();
    if (this.#domains === 'open') this.#domains = 'waived';
  }

  /**
   * Disables domain constraints if `waive` has asked for that after a failed attempt. Call this before any value is
   * converted to its column's type.
   */
  openDomains(): void {
    if (this.#domains !== 'waived') return;
    this.#domains = 'open';
    this.#sink.once('SELECT multimaster.waive_domain_checks()');
  }

  /**
   * Disables the table's checks if one of them failed in an earlier attempt. Call this before writing a row.
   *
   * `always` disables them in any case. It is for a CHECK constraint that writes rows: the origin sends those rows, so
   * running the constraint here would write them twice.
   */
  open(table: string, always: boolean): void {
    if (!(always || this.#failures.has(table)) || this.#open.has(table)) return;
    this.#open.add(table);
    this.#sink.once('SELECT multimaster.waive_checks($1)', [Buffer.from(table)]);
  }

  /**
   * Disables the table's deferrable keys if `waiveKeys` has asked for that. Call this before writing to a table that
   * can call user-defined code.
   */
  openKeys(table: string): void {
    if (this.#keys === undefined || this.#keys.has(table)) return;
    this.#keys.add(table);
    this.#sink.once('SELECT multimaster.waive_keys($1)', [Buffer.from(table)]);
  }

  /** Restores all disabled constraints. Call this before a schema statement and before PREPARE. */
  close(): void {
    for (const table of this.#open) this.#sink.once('SELECT multimaster.restore_checks($1)', [Buffer.from(table)]);
    for (const table of this.#keys ?? [])
      this.#sink.once('SELECT multimaster.fix_deferrable($1)', [Buffer.from(table)]);
    if (this.#domains === 'open') this.#sink.once('SELECT multimaster.restore_domain_checks()');
    this.begin();
  }
}

const violatesDomain = ({ sqlstate, fields }: PgError): boolean => sqlstate === CHECK_VIOLATION && 'd' in fields;

function violatedTable({ sqlstate, fields }: PgError): string | undefined {
  const { s: schema, t: name } = fields as Partial<Record<string, string>>;
  return [CHECK_VIOLATION, NOT_NULL_VIOLATION].includes(sqlstate) && schema !== undefined && name !== undefined
    ? tableName({ schema, name })
    : undefined;
}
