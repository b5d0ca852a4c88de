// Generates the body of multimaster.describe_rows() (sql/ddl/row-descriptions.sql).
import { queryOf, SYSTEM_CATALOGS, withInterleaved } from './catalogs.ts';
import type { Rows } from './forms.ts';

/** The rows of these catalogs, and their parts, are looked up by the OIDs in the parameter `named`. */
const NAMED = ['pg_class', 'pg_type', 'pg_proc', 'pg_namespace'];
/** A statement can write to these catalogs without writing the object's own row, but it then locks the object. */
const FOUND_BY_LOCK = ['pg_description', 'pg_seclabel', 'pg_enum'];

/** Returns the condition that finds a large catalog's rows by index. The other catalogs are small, and are scanned. */
function keyOf(catalog: string, { owner: [classid, oid] = ['', ''] }: Rows): string {
  if (FOUND_BY_LOCK.includes(catalog)) return `${oid} = ANY (named || locked)`;
  const lookup = `${oid} = ANY (named)`;
  if (catalog === 'pg_depend') return `x.classid = ANY ('{pg_class,pg_proc}'::regclass[]::oid[]) AND ${lookup}`;
  const ownersCatalog = classid === 'x.tableoid' ? catalog : /^'(\w+)'/.exec(classid)?.[1];
  return NAMED.includes(ownersCatalog ?? '') ? lookup : 'true';
}

/** The other nodes lack temporary objects, and may have another version of an extension's objects. */
function isReplicated({ owner }: Rows): string {
  if (owner === undefined) return 'true';
  const [classid, oid] = owner;
  return `NOT multimaster.is_temporary(${classid}, ${oid}, i.schema) AND i.identity !~ '\\m(pg_temp|pgmm_views)(_|[.])'
    AND NOT EXISTS (
      SELECT FROM pg_depend m WHERE m.classid = ${classid} AND m.objid = ${oid} AND m.deptype = 'e' OFFSET 0)`;
}

const DESCRIBED = Object.entries(SYSTEM_CATALOGS).flatMap(([name, catalog]) =>
  'rows' in catalog ? [{ name, ...catalog }] : [],
);

export const DESCRIBED_CATALOGS = `'{${DESCRIBED.map(({ name }) => name).join()}}'::text[]`;

/** Returns PL/pgSQL that describes the rows that meet `condition`, in each catalog of the array `catalogs`. */
export function describeRows(condition: string): string {
  const branches = DESCRIBED.map(({ name, rows, columns }) => {
    const compared = columns.filter((column) => column.use === 'compared' && column.onlyByVerify === undefined);
    const queries = rows.map((some) => {
      const filter = `${keyOf(name, some)} AND ${condition} AND ${isReplicated(some)}`;
      const query = queryOf(name, some, compared, filter, `, '${name}'::text, x.xmin`);
      return `RETURN QUERY ${withInterleaved(true)} ${query};`;
    });
    return `IF '${name}' = ANY (catalogs) THEN ${queries.join('\n')} END IF;`;
  });
  return branches.join('\n');
}
