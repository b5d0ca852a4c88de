/** A result row by column name. A column that was not selected is null. */
export type NamedRow<Name extends string> = Readonly<Record<Name, string | null>>;

/**
 * The select list of one of the proxy's own queries, with a name for each column. PostgreSQL evaluates the expressions
 * in the order of their properties. An undefined expression is left out.
 */
export class SelectList<Name extends string> {
  readonly sql: string;
  readonly #columns: readonly (readonly [name: string, expression: string | undefined])[];

  constructor(expressions: Readonly<Record<Name, string | undefined>>) {
    this.#columns = Object.entries(expressions);
    this.sql = this.#columns.flatMap(([, expression]) => expression ?? []).join(', ');
  }

  /** Names the values of a result row. Without a row, as after an error, every column is null. */
  read(values: readonly (string | null)[] = []): NamedRow<Name> {
    const row: Record<string, string | null> = {};
    let position = 0;
    for (const [name, expression] of this.#columns)
      row[name] = expression === undefined ? null : (values.at(position++) ?? null);
    return row as NamedRow<Name>;
  }
}
