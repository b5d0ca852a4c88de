import { literal, quote } from '../../../runtime/sql-text.ts';
import type { ServerConnection } from '../../../postgres/connection.ts';
import type { Relation } from '../../pgoutput/messages.ts';

/**
 * Identifies the row changes that an extension's script made on the origin. Replay skips them, because the script runs
 * on this node too. A change during CREATE or ALTER EXTENSION counts as the script's in two cases:
 *
 * - Its table belongs to an extension.
 * - Its table does not exist on this node, so the script must have dropped it.
 */
export class ExtensionScripts {
  readonly #connection: ServerConnection;
  /** Cached results of `writesTable`, by the origin's relation OID. Undefined while no script is running. */
  #found: Map<number, boolean> | undefined;

  constructor(connection: ServerConnection) {
    this.#connection = connection;
  }

  get running(): boolean {
    return this.#found !== undefined;
  }

  begin(): void {
    this.#found = new Map();
  }

  /** Marks the end of a script. Returns whether a script was running. */
  end(): boolean {
    const { running } = this;
    this.#found = undefined;
    return running;
  }

  /** Whether this table's changes come from the script. All earlier statements of the replay must have completed. */
  async writesTable({ id, schema, name }: Relation): Promise<boolean> {
    const known = this.#found?.get(id);
    if (known !== undefined) return known;
    const table = `pg_catalog.to_regclass(${literal(`${quote(schema)}.${quote(name)}`)})`;
    const rows = await this.#connection.query(
      `SELECT ${table} IS NULL OR EXISTS (
         SELECT FROM pg_catalog.pg_depend d
         WHERE d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.objid = ${table} AND d.deptype = 'e')`,
    );
    const isWritten = rows[0][0] === 't';
    this.#found?.set(id, isWritten);
    return isWritten;
  }
}
