import { Message, readRelationId } from '../../pgoutput/messages.ts';
import type { ReplayRole } from '../roles/role.ts';
import type { FilledViews } from './filled-views.ts';

const BEGIN = 'SELECT WHERE multimaster.begin_refill($1::pg_catalog.regclass, $2::pg_catalog.bool)';
const END = 'SELECT multimaster.end_refill($1::pg_catalog.regclass)';
const FREEZE = 'SELECT multimaster.freeze_view($1::pg_catalog.regclass, $2::pg_catalog.text, $3::pg_catalog.name)';

interface RefilledRelation {
  /** The OID of the origin's scratch table with the new rows. */
  readonly id: number;
  readonly name: Buffer;
  readonly isView: boolean;
  isHidden: boolean;
}

/**
 * A refill replaces all rows of a relation, after a table rewrite or a refresh of a materialized view. As on a single
 * server, outside consumers of logical decoding must not see those rows, and older snapshots must see those of a view
 * (catalog/sql/streams/refill.sql).
 */
export class Refill {
  readonly #role: ReplayRole;
  readonly #views: FilledViews;
  #relation: RefilledRelation | undefined;

  constructor(role: ReplayRole, views: FilledViews) {
    this.#role = role;
    this.#views = views;
  }

  /** Whether `end` has work to do. */
  get isOpen(): boolean {
    return this.isHidden || this.#relation?.isView === true;
  }

  get isHidden(): boolean {
    return this.#relation?.isHidden === true;
  }

  /**
   * Queues a statement that empties the relation and hides its changes from logical decoding. The statement does
   * nothing unless a consumer other than pgmm has a replication slot. Once it has completed, `isHidden` has the result.
   */
  begin(id: number, table: string, isView: boolean): void {
    const relation = (this.#relation = { id, name: Buffer.from(table), isView, isHidden: false as boolean });
    this.#role.asProxy.once(BEGIN, [relation.name, Buffer.from(String(isView))], (rows) => {
      relation.isHidden = rows > 0;
    });
  }

  /**
   * Whether this record ends the refill. The new rows arrive as inserts into the origin's scratch table, so the first
   * record about anything else marks the end.
   */
  isEndedBy(record: Buffer): boolean {
    if (!this.isOpen || record[0] === Message.type) return false;
    const isOfTable = record[0] === Message.insert || record[0] === Message.relation;
    return !isOfTable || readRelationId(record, 0) !== this.#relation?.id;
  }

  end(): void {
    if (this.#relation === undefined) return;
    const { name, isHidden, isView } = this.#relation;
    this.#relation = undefined;
    if (isHidden) {
      this.#role.resetSettings();
      this.#role.asProxy.once(END, [name]);
    }
    if (!isView) return;
    this.#views.close();
    const { path = null, role = null } = this.#role.session ?? {};
    this.#role.asProxy.once(FREEZE, [name, ...[path, role].map((text) => (text === null ? null : Buffer.from(text)))]);
  }
}
