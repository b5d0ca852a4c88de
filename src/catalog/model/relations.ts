import { ROW_EXPRESSIONS } from '../sql/fragments.ts';
import { caselessColumnsIn, readExpression, type Expression, type WithTrees } from './expression.ts';
import { objectKind } from './object-cache.ts';
import { FIRST_USER_OID, isPermanent, jsonRows, versionOfRows } from './query.ts';

export interface ColumnDefinition {
  readonly number: number;
  readonly name: string;
  readonly type: number;
  readonly typmod: number;
  readonly isDeterministic: boolean;
  readonly isIdentity: boolean;
  readonly isGenerated: boolean;
  /** The default or the generation expression. */
  readonly expression: Expression | undefined;
}

/** A unique or exclusion index that is not a partition of another index. */
export interface KeyDefinition {
  readonly oid: number;
  readonly name: string;
  readonly numbers: readonly number[];
  /** The positions in `numbers` that the index compares by plain equality. */
  readonly equal: readonly number[];
  /** For each 0 in `numbers`, which is an expression: the column whose lower() or upper() it is, or else 0. */
  readonly caseless: readonly number[];
  readonly isPartial: boolean;
  /** The expressions and the predicate. */
  readonly expression: Expression | undefined;
  readonly isUnique: boolean;
  readonly isValid: boolean;
  readonly nullsAreEqual: boolean;
  readonly isDeferrable: boolean;
}

interface ForeignKeyDefinition {
  readonly numbers: readonly number[];
  readonly parent: number;
  readonly parentNumbers: readonly number[];
  readonly onUpdate: string;
  readonly onDelete: string;
  readonly isDeferrable: boolean;
  /** Whether PostgreSQL has derived the constraint for a partition at either end of the key. */
  readonly isInherited: boolean;
}

/** A trigger other than PostgreSQL's own for foreign and unique keys. */
export interface TriggerDefinition {
  readonly function: number;
  readonly type: number;
  readonly numbers: readonly number[];
  readonly isDeferrable: boolean;
  readonly isInternal: boolean;
  readonly isInherited: boolean;
  readonly firstArgument: string;
  readonly transitionTables: readonly string[];
  /** The WHEN condition. */
  readonly expression: Expression | undefined;
}

/**
 * A table, view or sequence. Other objects are identified only by OID, so that their changes leave this definition
 * valid. Each `numbers` field has column numbers.
 */
export interface RelationDefinition {
  readonly schema: number;
  readonly name: string;
  /** The code in pg_class.relkind. */
  readonly kind: string;
  readonly hasRowSecurity: boolean;
  /** Whether the relation is a sequence with a CACHE above 1. */
  readonly cachesValues: boolean;
  readonly lockers: readonly number[];
  readonly inserters: readonly number[];
  readonly parents: readonly number[];
  /** The sequences of defaults and identity columns. */
  readonly sequences: readonly number[];
  readonly columns: readonly ColumnDefinition[];
  readonly keys: readonly KeyDefinition[];
  readonly foreignKeys: readonly ForeignKeyDefinition[];
  readonly triggers: readonly TriggerDefinition[];
  /** The query of a view or materialized view, or the policies of a table. */
  readonly onRead: Expression | undefined;
  /** The check constraints, and the expressions and predicates of indexes. */
  readonly onWrite: Expression | undefined;
  /** The actions of the rules for INSERT, UPDATE and DELETE. */
  readonly rules: Expression | undefined;
  readonly partitionKey: Expression | undefined;
  /** The versions of the relation's rows in the query row_expressions (catalog/sql/replay/session-state.sql). */
  readonly rowExpressions: readonly string[];
}

/** SQL for the roles that have any of the given privileges on relation `o` or on one of its columns. */
const grantees = (privileges: string): string => `ARRAY(
  SELECT DISTINCT g.grantee::int8 FROM (
    SELECT o.relacl UNION ALL SELECT attacl FROM pg_catalog.pg_attribute WHERE attrelid = o.oid AND attacl IS NOT NULL
  ) a (acl), pg_catalog.aclexplode(CASE WHEN pg_catalog.cardinality(a.acl) > 0 THEN a.acl END) g
  WHERE g.privilege_type = ANY ('{${privileges}}') ORDER BY 1)`;

/** Returns an SQL condition on the OID of a collation. 0 is no collation, and 100 is the database's. */
export const isDeterministic = (collation: string): string =>
  `(${collation} IN (0, 100) OR (SELECT collisdeterministic FROM pg_catalog.pg_collation WHERE oid = ${collation}))`;

const joined = (trees: string): string => `pg_catalog.array_to_string(ARRAY(${trees}), ' ')`;

const COLUMNS = `
SELECT attnum AS number, attname AS name, atttypid::int8 AS type, atttypmod AS typmod,
  ${isDeterministic('attcollation')} AS "isDeterministic", attidentity <> '' AS "isIdentity",
  attgenerated <> '' AS "isGenerated", CASE WHEN atthasdef THEN (
    SELECT adbin::text FROM pg_catalog.pg_attrdef WHERE adrelid = attrelid AND adnum = attnum) END AS expression
FROM pg_catalog.pg_attribute WHERE attrelid = o.oid AND attnum > 0 AND NOT attisdropped AND o.relkind <> 'S'
ORDER BY attnum`;

const KEYS = `
SELECT indexrelid::int8 AS oid, c.relname AS name, (indkey::int2[])[0:indnkeyatts - 1] AS numbers,
  ARRAY(
    SELECT n FROM pg_catalog.generate_series(0, indnkeyatts - 1) n
    WHERE ${isDeterministic('indcollation[n]')} AND CASE WHEN indisexclusion THEN EXISTS (
      SELECT FROM pg_catalog.pg_constraint k JOIN pg_catalog.pg_operator p ON p.oid = k.conexclop[n + 1]
      WHERE k.conrelid = indrelid AND k.conindid = indexrelid AND p.oprname = '=' AND p.oid < ${FIRST_USER_OID}
    ) ELSE indclass[n] < ${FIRST_USER_OID}
      OR (SELECT opcname = 'citext_ops' FROM pg_catalog.pg_opclass WHERE oid = indclass[n]) END) AS equal,
  indexprs::text AS caseless, indpred IS NOT NULL AS "isPartial",
  pg_catalog.concat(indexprs, indpred) AS expression, indisunique AS "isUnique", indisvalid AS "isValid",
  indnullsnotdistinct AS "nullsAreEqual", NOT indimmediate AS "isDeferrable"
FROM pg_catalog.pg_index,
  LATERAL (SELECT relname, relispartition FROM pg_catalog.pg_class WHERE oid = indexrelid OFFSET 0) c
WHERE indrelid = o.oid AND (indisunique OR indisexclusion) AND NOT c.relispartition ORDER BY 1`;

const FOREIGN_KEYS = `
SELECT conkey AS numbers, confrelid::int8 AS parent, confkey AS "parentNumbers", confupdtype AS "onUpdate",
  confdeltype AS "onDelete", condeferrable AS "isDeferrable", conparentid <> 0 AS "isInherited"
FROM pg_catalog.pg_constraint WHERE conrelid = o.oid AND contype = 'f' ORDER BY oid::int8`;

const OF_TRIGGERS = `pg_trigger WHERE tgrelid = o.oid AND NOT (tgisinternal AND tgfoid < ${FIRST_USER_OID})`;

const TRIGGERS = String.raw`
SELECT tgfoid::int8 AS function, tgtype AS type, tgattr::int2[] AS numbers, tgdeferrable AS "isDeferrable",
  tgisinternal AS "isInternal", tgparentid <> 0 AS "isInherited", tgqual::text AS expression,
  pg_catalog.array_remove(ARRAY[tgoldtable, tgnewtable], NULL) AS "transitionTables",
  pg_catalog.split_part(pg_catalog.encode(tgargs, 'escape'), E'\\000', 1) AS "firstArgument"
FROM pg_catalog.${OF_TRIGGERS} ORDER BY oid::int8`;

/** 1259 is the OID of pg_class. OFFSET 0 keeps the planner from searching pg_depend by that OID alone. */
const SEQUENCES = `
SELECT seqrelid::int8 FROM pg_catalog.pg_sequence WHERE seqrelid = ANY (ARRAY(
  SELECT d.refobjid FROM pg_catalog.pg_attrdef a,
    LATERAL (SELECT * FROM pg_catalog.pg_depend WHERE classid = a.tableoid AND objid = a.oid OFFSET 0) d
  WHERE a.adrelid = o.oid AND d.refclassid = 1259
  UNION ALL
  SELECT d.objid FROM (SELECT * FROM pg_catalog.pg_depend WHERE refclassid = 1259 AND refobjid = o.oid OFFSET 0) d
  WHERE d.classid = 1259 AND d.deptype = 'i')) ORDER BY 1`;

const DEFINITION = `
o.relnamespace::int8 AS schema, o.relname AS name, o.relkind AS kind, o.relrowsecurity AS "hasRowSecurity",
coalesce((SELECT seqcache > 1 FROM pg_catalog.pg_sequence WHERE seqrelid = o.oid), false) AS "cachesValues",
o.relowner::int8 || ${grantees('UPDATE,DELETE,TRUNCATE')} AS lockers, ${grantees('INSERT,USAGE')} AS inserters,
ARRAY(SELECT inhparent::int8 FROM pg_catalog.pg_inherits WHERE inhrelid = o.oid ORDER BY inhseqno) AS parents,
ARRAY(${SEQUENCES}) AS sequences, ${jsonRows(COLUMNS)} AS columns, ${jsonRows(KEYS)} AS keys,
${jsonRows(FOREIGN_KEYS)} AS "foreignKeys", ${jsonRows(TRIGGERS)} AS triggers,
${joined(`
  SELECT ev_action::text FROM pg_catalog.pg_rewrite WHERE ev_class = o.oid AND ev_type = '1' UNION ALL
  SELECT pg_catalog.concat(polqual, polwithcheck) FROM pg_catalog.pg_policy WHERE polrelid = o.oid`)} AS "onRead",
${joined(`
  SELECT conbin::text FROM pg_catalog.pg_constraint WHERE conrelid = o.oid UNION ALL
  SELECT nullif(pg_catalog.concat(indexprs, indpred), '') FROM pg_catalog.pg_index WHERE indrelid = o.oid`)}
  AS "onWrite",
${joined(`SELECT ev_action::text FROM pg_catalog.pg_rewrite WHERE ev_class = o.oid AND ev_type <> '1'`)} AS rules,
${joined(`
  SELECT CASE n WHEN 0 THEN partexprs::text ELSE ':varattno ' || n END
  FROM pg_catalog.pg_partitioned_table, pg_catalog.unnest(partattrs::int2[]) n WHERE partrelid = o.oid`)}
  AS "partitionKey",
ARRAY(SELECT e.version::text FROM (${ROW_EXPRESSIONS}) e WHERE e.relation = o.oid ORDER BY 1) AS "rowExpressions"`;

/** Covers the catalog rows that DEFINITION reads. Those of pg_depend change only with a default or a column. */
const VERSION = `CASE o.relkind WHEN 'S'
THEN ${versionOfRows('pg_class WHERE oid = o.oid', 'pg_sequence WHERE seqrelid = o.oid')}
ELSE ${versionOfRows(
  'pg_class WHERE oid = ANY (o.oid || ARRAY(SELECT indexrelid FROM pg_catalog.pg_index WHERE indrelid = o.oid))',
  'pg_attribute WHERE attrelid = o.oid AND (attnum > 0 OR attacl IS NOT NULL)',
  'pg_attrdef WHERE adrelid = o.oid',
  'pg_constraint WHERE conrelid = o.oid',
  'pg_index WHERE indrelid = o.oid',
  'pg_inherits WHERE inhrelid = o.oid',
  'pg_partitioned_table WHERE partrelid = o.oid',
  'pg_policy WHERE polrelid = o.oid',
  'pg_rewrite WHERE ev_class = o.oid',
  OF_TRIGGERS,
)} END`;

type Lists = 'columns' | 'keys' | 'triggers';
type Row = WithTrees<Omit<RelationDefinition, Lists>, 'onRead' | 'onWrite' | 'rules' | 'partitionKey'> & {
  readonly columns: readonly WithTrees<ColumnDefinition, 'expression'>[];
  readonly keys: readonly WithTrees<KeyDefinition, 'expression' | 'caseless'>[];
  readonly triggers: readonly WithTrees<TriggerDefinition, 'expression'>[];
};

const withExpression = <Part extends { readonly expression: string | null }>(
  part: Part,
): Omit<Part, 'expression'> & { readonly expression: Expression | undefined } => ({
  ...part,
  expression: readExpression(part.expression),
});

/** The users' permanent relations. The cast of the OID keeps that condition out of index searches. */
export const RELATIONS = objectKind(
  'relations',
  {
    from: `pg_catalog.pg_class o WHERE o.oid::int8 >= ${FIRST_USER_OID} AND o.relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
      AND o.relnamespace IS DISTINCT FROM (SELECT pg_catalog.to_regnamespace('multimaster')::oid)
      AND ${isPermanent('o.relnamespace')}`,
    version: VERSION,
    weight: 'o.relnatts + CASE WHEN o.relhasrules THEN 200 ELSE 40 END',
    columns: DEFINITION,
  },
  (row: Row): RelationDefinition => ({
    ...row,
    columns: row.columns.map(withExpression),
    keys: row.keys.map((key) => ({ ...withExpression(key), caseless: caselessColumnsIn(key.caseless ?? '') })),
    triggers: row.triggers.map(withExpression),
    onRead: readExpression(row.onRead),
    onWrite: readExpression(row.onWrite),
    rules: readExpression(row.rules),
    partitionKey: readExpression(row.partitionKey),
  }),
);
