import { formatLsn, lsn } from '../runtime/ids.ts';
import type { FrontendWriter } from '../wire/frontend.ts';
import { SET_POSITION } from './origins.ts';

/** Under it the WAL says which transactions, committed one by one, are one log entry: a group and its members. */
export const GROUP_PREFIX = 'pgmm:group';

/**
 * A prepared transaction's rows are counted by the backend that commits it. That one would keep its counts for up to ten
 * seconds, whatever the client does: so an ANALYZE that follows a load would have them added to its own once more.
 */
const FLUSH_COUNTS = 'pg_catalog.pg_stat_force_next_flush()';

const TEXTS = {
  begin: 'BEGIN',
  member: `SELECT ${SET_POSITION}`,
  entry: `SELECT ${SET_POSITION}, ${FLUSH_COUNTS}`,
  // Written at once, not with a transaction: so before the COMMIT PREPARED behind it.
  group: `SELECT ${SET_POSITION}, ${FLUSH_COUNTS}, pg_catalog.pg_logical_emit_message(false, '${GROUP_PREFIX}', $3::pg_catalog.text)`,
  commit: 'COMMIT',
};

/** How many statements each method below writes. */
export const SET_UP = 3;

/**
 * What one session runs before COMMIT PREPARED, so that the commit has its position and its `time`, in milliseconds.
 * COMMIT PREPARED may not follow another statement in a pipeline unless that ended its transaction, hence BEGIN and
 * COMMIT around the call. Prepared once: parsing them for every commit costs a tenth of all that PostgreSQL does for it.
 */
export class CommitStatements {
  #isParsed = false;

  /** Position 0, which says that they belong to a log entry that is not committed yet (history/group-parts.ts). */
  beforeMembers(writer: FrontendWriter, time: number): void {
    this.#write(writer, 'member', ['0/0', String(time / 1000)]);
  }

  /** `group`: the names that belong together, for readers of the history. */
  beforeEntry(writer: FrontendWriter, index: number, time: number, group: string | undefined): void {
    const values = [formatLsn(lsn(BigInt(index))), String(time / 1000)];
    if (group === undefined) this.#write(writer, 'entry', values);
    else this.#write(writer, 'group', [...values, group]);
  }

  #write(writer: FrontendWriter, name: keyof typeof TEXTS, values: readonly string[]): void {
    if (!this.#isParsed) for (const [its, sql] of Object.entries(TEXTS)) writer.parse(its, sql);
    this.#isParsed = true;
    const parameters = values.map((value) => Buffer.from(value));
    writer.bind('begin', []).execute().bind(name, parameters).execute().bind('commit', []).execute();
  }
}
