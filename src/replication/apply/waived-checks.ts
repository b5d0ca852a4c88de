import type { PgError } from '../../runtime/errors.ts';
import type { StatementPipeline } from './pipeline.ts';
import { tableName } from './statements.ts';

const CHECK_VIOLATION = '23514';

/** The tables whose CHECK constraints one transaction's replay has failed at; see catalog/sql/waived-checks.ts. */
export class WaivedChecks {
  readonly #pipeline: StatementPipeline;
  /** By their names as SQL. */
  readonly #failures = new Map<string, PgError>();
  readonly #open = new Set<string>();

  constructor(pipeline: StatementPipeline) {
    this.#pipeline = pipeline;
  }

  /** Whether another attempt may get past this error. */
  waive(error: PgError): boolean {
    const table = violatedTable(error);
    if (table === undefined || this.#failures.has(table)) return false;
    this.#failures.set(table, error);
    return true;
  }

  /** What to tell the client: the first error at a table names a constraint, a later one only its stand-in. */
  original(error: PgError): PgError {
    return this.#failures.get(violatedTable(error) ?? '') ?? error;
  }

  /** Before each attempt. */
  begin(): void {
    this.#open.clear();
  }

  /** Before a row of the table is written. */
  open(table: string): void {
    if (!this.#failures.has(table) || this.#open.has(table)) return;
    this.#open.add(table);
    this.#pipeline.once('SELECT multimaster.waive_checks($1)', [Buffer.from(table)]);
  }

  /** Before a schema statement, and before PREPARE. */
  close(): void {
    for (const table of this.#open) this.#pipeline.once('SELECT multimaster.restore_checks($1)', [Buffer.from(table)]);
    this.#open.clear();
  }
}

function violatedTable({ sqlstate, fields }: PgError): string | undefined {
  const { s: schema, t: name } = fields as Partial<Record<string, string>>;
  return sqlstate === CHECK_VIOLATION && schema !== undefined && name !== undefined
    ? tableName({ schema, name })
    : undefined;
}
