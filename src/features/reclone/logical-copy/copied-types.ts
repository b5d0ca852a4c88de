// The statements that give copied types the donor's OIDs; see catalog/sql/ddl/copied-types.sql.
import { fragment } from '../../../catalog/sql/library.ts';
import type { UserType } from '../../../catalog/user-types.ts';
import { literal } from '../../../runtime/sql-text.ts';

/** Returns the SQL that keeps the types' OIDs free. It needs an empty database and at least one type. */
export function reserveOids(types: readonly UserType[]): string {
  const rows = types.flatMap(({ schema, name, oids, labels = null }) =>
    oids.map((oid, at) => {
      const json = at === 0 && labels !== null ? literal(JSON.stringify(labels)) : 'NULL';
      return `(${literal(schema)}, ${literal(name)}, ${at + 1}, ${oid}, ${json})`;
    }),
  );
  return fragment('reserve_copied_oids', types.flatMap(({ oids }) => oids).join(), rows.join());
}

export const BEGIN_RENUMBERING = fragment('renumber_copied_types');
export const END_RENUMBERING = fragment('forget_copied_types');
