import type { StatementSink } from '../pipeline.ts';

const NOTE = { key: 'note rows', sql: 'SELECT multimaster.note_changed_rows()', parameters: [] };
const REFUSE = { key: 'extra rows', sql: 'SELECT multimaster.refuse_extra_rows($1, $2)' };
const NEWLINE = 0x0a;

/**
 * Fails a replay in which users' functions write rows (catalog/sql/replay/extra-rows.sql). Between `open` and `close`,
 * the replay must announce every row that it changes itself.
 */
export class ExtraRows {
  readonly #sink: StatementSink;
  /** Undefined while nothing is counted. */
  #expected: number | undefined;

  constructor(sink: StatementSink) {
    this.#sink = sink;
  }

  /** Call this before a statement that may call a user's function. */
  open(): void {
    if (this.#expected !== undefined) return;
    this.#expected = 0;
    this.#sink.prepared(NOTE);
  }

  /** Announces a number of changed rows, or the rows in the text format of COPY. */
  expect(rows: number | Buffer): void {
    if (this.#expected === undefined) return;
    if (typeof rows === 'number') this.#expected += rows;
    else for (let at = rows.indexOf(NEWLINE); at >= 0; at = rows.indexOf(NEWLINE, at + 1)) this.#expected += 1;
  }

  /** Adds the check. A schema statement such as DROP OWNED can change large objects by itself. */
  close(after: 'rows' | 'schema statement' = 'rows'): void {
    if (this.#expected === undefined) return;
    const parameters = [this.#expected, after === 'rows'].map((value) => Buffer.from(String(value)));
    this.#expected = undefined;
    this.#sink.prepared({ ...REFUSE, parameters });
  }
}
