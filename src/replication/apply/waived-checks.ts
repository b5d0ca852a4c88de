import type { PgError } from '../../runtime/errors.ts';
import type { StatementSink } from './pipeline.ts';
import { tableName } from './statements.ts';

export const CHECK_VIOLATION = '23514';
const NOT_NULL_VIOLATION = '23502';

/**
 * The tables whose CHECK or NOT NULL constraints one transaction's replay has failed at; see
 * catalog/sql/waived-checks.ts.
 */
export class WaivedChecks {
  readonly #sink: StatementSink;
  /** By their names as SQL. */
  readonly #failures = new Map<string, PgError>();
  readonly #open = new Set<string>();
  /** The tables whose deferrable keys are not checked now; undefined while all are. */
  #keys: Set<string> | undefined;
  readonly #isNext: boolean;
  #domains: 'checked' | 'waived' | 'open' = 'checked';

  /** `isNext`: all before the transaction in the log is committed, so nothing that it waits for can wait for it. */
  constructor(sink: StatementSink, isNext: boolean) {
    this.#sink = sink;
    this.#isNext = isNext;
  }

  /** Whether another attempt may get past this error. */
  waive(error: PgError): boolean {
    if (this.#isNext && this.#domains === 'checked' && violatesDomain(error)) {
      this.#domains = 'waived';
      return true;
    }
    const table = violatedTable(error);
    if (table === undefined || this.#failures.has(table)) return false;
    this.#failures.set(table, error);
    return true;
  }

  /** Whether another attempt may get past this error, by which a restricted role could not defer a key's check. */
  waiveKeys({ fields }: PgError): boolean {
    if (this.#keys !== undefined || fields['R'] !== 'afterTriggerMarkEvents') return false;
    this.#keys = new Set();
    return true;
  }

  /** What to tell the client: the first error at a table names a constraint, a later one only its stand-in. */
  original(error: PgError): PgError {
    return this.#failures.get(violatedTable(error) ?? '') ?? error;
  }

  /** Before each attempt. */
  begin(): void {
    this.#open.clear();
    this.#keys?.clear();
    if (this.#domains === 'open') this.#domains = 'waived';
  }

  /** Before a value is read as one of its column's type. */
  openDomains(): void {
    if (this.#domains !== 'waived') return;
    this.#domains = 'open';
    this.#sink.once('SELECT multimaster.waive_domain_checks()');
  }

  /** Before a row of the table is written. `always`: a CHECK of it writes rows, which the origin has sent. */
  open(table: string, always: boolean): void {
    if (!(always || this.#failures.has(table)) || this.#open.has(table)) return;
    this.#open.add(table);
    this.#sink.once('SELECT multimaster.waive_checks($1)', [Buffer.from(table)]);
  }

  /** Before a row is written to a table that has deferrable keys and reaches a user's code. */
  openKeys(table: string): void {
    if (this.#keys === undefined || this.#keys.has(table)) return;
    this.#keys.add(table);
    this.#sink.once('SELECT multimaster.waive_keys($1)', [Buffer.from(table)]);
  }

  /** Before a schema statement, and before PREPARE. */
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
