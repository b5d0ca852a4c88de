// The forms in which columns of system catalogs are compared. All SQL calls the catalog's row `x`, and must run without
// user schemas in search_path, so that names are printed qualified.

/**
 * Between which servers a column can be compared:
 * - `always`: between any versions.
 * - `deparsed`: it is SQL that PostgreSQL prints, whose details depend on the major version.
 * - `sameMajor`: only within one major version.
 */
export type Comparable = 'always' | 'deparsed' | 'sameMajor';

export type Column = { readonly name: string } & (
  | { readonly use: 'compared'; readonly comparable: Comparable; readonly sql: string; readonly onlyByVerify?: true }
  /** The column is compared as a part of the row's name, or of another column's form. */
  | { readonly use: 'included' }
  | { readonly use: 'local'; readonly because: string }
);

/** Takes the names of columns, separated by white space. */
type Form = (names: string) => Column[];

const split = (names: string): string[] => names.trim().split(/\s+/);

/** `print` receives SQL for the column's value, and returns SQL for its text. A null is left out of the description. */
export const form =
  (print: (value: string) => string, comparable: Comparable = 'always'): Form =>
  (names) =>
    split(names).map((name) => ({ name, use: 'compared', comparable, sql: print(`x.${name}`) }));

export const included: Form = (names) => split(names).map((name) => ({ name, use: 'included' }));

export const local = (because: string, names: string): Column[] =>
  split(names).map((name) => ({ name, use: 'local', because }));

export const computed = (name: string, sql: string, comparable?: Comparable): Column[] =>
  form(() => sql, comparable)(name);

export const sameMajor = (columns: readonly Column[]): Column[] =>
  columns.map((column) => (column.use === 'compared' ? { ...column, comparable: 'sameMajor' } : column));

/** A difference in these columns must not stop a commit: a job changes them node by node, or a copy loses them. */
export const onlyByVerify = (...columns: readonly Column[][]): Column[] =>
  columns.flat().map((column) => (column.use === 'compared' ? { ...column, onlyByVerify: true } : column));

/** Reads a column that only some versions have. The result is text, or null. */
export const optional = (name: string): string => `(to_jsonb(x) ->> '${name}')`;

/** A column that older versions lack. `otherwise` is SQL for the value that describes their behavior. */
export const added = (name: string, otherwise = 'NULL'): Column[] =>
  computed(name, `coalesce(${optional(name)}, (${otherwise})::text)`);

/** A Boolean column that older versions lack. It is printed only if it is true. */
export const addedFlag = (name: string): Column[] => computed(name, `nullif(${optional(name)}, 'false')`);

/** Prints the elements `e` of an array: in their order, or sorted if that order has no meaning. */
export const list = (array: string, element = 'e', isSorted = false): string => `(
  SELECT string_agg((${element})::text, ',' ORDER BY ${isSorted ? `(${element})::text COLLATE "C"` : 'place'})
  FROM unnest(${array}) WITH ORDINALITY elements (e, place))`;

export const identityOf = (catalog: string, oid: string): string =>
  `CASE WHEN ${oid} <> 0 THEN (pg_identify_object('${catalog}'::regclass, ${oid}, 0)).identity END`;

export const roleName = (oid: string): string => `CASE ${oid} WHEN 0 THEN 'public' ELSE ${oid}::regrole::text END`;

export const plain = form((value) => value);
/** A Boolean that is printed only if it is true. */
export const flag = form((value) => `nullif(${value}, false)`);

/** Whether the row belongs to an extension, and to a superuser. A logical copy installs it as another superuser. */
const isInstalledBySuperuser = (owner: string): string => `(
  EXISTS (SELECT FROM pg_authid u WHERE u.oid = ${owner} AND u.rolsuper) AND EXISTS (
    SELECT FROM pg_depend m WHERE m.classid = x.tableoid AND m.deptype = 'e' AND m.objid = coalesce((
      SELECT n.indrelid FROM pg_index n WHERE n.indexrelid = x.oid AND x.tableoid = 'pg_class'::regclass LIMIT 1
    ), x.oid)))`;

/** The name of a role, or null for a superuser. */
export const ordinaryRole = (oid: string): string =>
  `(SELECT quote_ident(u.rolname) FROM pg_authid u WHERE u.oid = ${oid} AND NOT u.rolsuper)`;

/** The owner of an object. */
export const role = form(
  (value) => `CASE WHEN ${isInstalledBySuperuser(value)} THEN 'a superuser' ELSE ${roleName(value)} END`,
);
export const sorted = form((value) => list(value, 'e', true));

/** The OID of a row of `catalog`, or 0. */
export const object = (catalog: string, names: string): Column[] => form((value) => identityOf(catalog, value))(names);
export const objects = (catalog: string, names: string): Column[] =>
  form((value) => list(`${value}::oid[]`, `coalesce(${identityOf(catalog, 'e')}, '-')`))(names);
export const routine = form((value) => `nullif(${value}::oid, 0)::regprocedure`);
export const type = form((value) => `nullif(${value}, 0)::regtype`);

/** Column numbers of a relation. They are compared as names, because a dump omits dropped columns. */
export const columnsOf = (relation: string, names: string): Column[] =>
  form((value) =>
    list(
      `${value}::int2[]`,
      `coalesce((SELECT quote_ident(a.attname) FROM pg_attribute a
        WHERE a.attrelid = ${relation} AND a.attnum = e LIMIT 1), '-')`,
    ),
  )(names);

/**
 * SQL that PostgreSQL prints. A dump and restore regroups AND and OR, and moves the cast of an array to its elements,
 * as in `varchar_column IN (...)`. So `print` must omit needless parentheses, and the usual such casts are removed.
 */
export const deparsed = (print: (value: string) => string): Form =>
  form((value) => `regexp_replace(${print(value)}, '::(text|inet)(\\[\\])?(?![[:alnum:]_])', '', 'g')`, 'deparsed');

export const expression = (relation: string, names: string): Column[] =>
  deparsed((value) => `pg_get_expr(${value}, ${relation}, true)`)(names);

/**
 * An ACL. Its order only shows when the privileges were granted, and a null means the default for `kind` and `owner`.
 * MAINTAIN, which PostgreSQL 17 added, is compared separately.
 */
export function privileges(name: string, kind?: string, owner?: string): Column[] {
  const acl = kind === undefined ? `x.${name}` : `coalesce(x.${name}, acldefault((${kind})::"char", ${owner}))`;
  const letters = (pattern: string): string => `regexp_replace(e::text, '${pattern}', '=\\1\\2/')`;
  const others = `nullif(${letters('=([a-ln-zA-Z*]*)(?:m[*]?)?()/')}, ${letters('=()()[a-zA-Z*]*/')})`;
  const print = (item: string): string => {
    if (owner === undefined) return list(acl, item, true);
    const isOwners = `EXISTS (SELECT FROM aclexplode(ARRAY[e]) a WHERE a.grantee = ${owner})`;
    const withoutOwner = list(acl, `CASE WHEN NOT ${isOwners} THEN regexp_replace(${item}, '/[^/]*$', '') END`, true);
    return `CASE WHEN ${isInstalledBySuperuser(owner)} THEN ${withoutOwner} ELSE ${list(acl, item, true)} END`;
  };
  return [
    ...computed(name, print(others)),
    ...(name === 'relacl' || name === 'defaclacl'
      ? computed(name, print(`CASE WHEN e::text ~ '=[a-zA-Z*]*m[*]?/' THEN e::text END`), 'sameMajor')
      : []),
  ];
}

/** Options of the form name=value. A password must not leave its server, so only its presence is compared. */
export const options = form((value) =>
  list(value, `regexp_replace(e, '^([^=]*(password|secret)[^=]*)=.*', '\\1')`, true),
);

/** Which rows of a catalog are compared, and under which name. */
export interface Rows {
  /** The object to which a row belongs: SQL for the OID of its catalog, its own OID, and a column's number. */
  readonly owner?: readonly [catalog: string, oid: string, column?: string];
  /** SQL for the row's name. It can use `i`, the result of pg_identify_object() for the owner, which is the default. */
  readonly name?: string;
  readonly where?: string;
}

export type Catalog =
  { readonly localBecause: string } | { readonly rows: readonly Rows[]; readonly columns: Column[] };

export const compared = (rows: Rows | readonly Rows[], ...columns: Column[][]): Catalog => ({
  rows: [rows].flat(),
  columns: columns.flat(),
});

export const partOf = (catalog: string, column: string): Rows => ({ owner: [`'${catalog}'::regclass`, `x.${column}`] });

/** Each row is an object of its own. */
export const ITSELF: Rows = { owner: ['x.tableoid', 'x.oid'] };
