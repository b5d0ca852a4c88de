// The kinds of objects in the schema model, other than relations.
import { analyze } from '../../sql/analyses.ts';
import type { SourceFacts } from '../../sql/routine-source.ts';
import type { Role, RoutineParameter } from '../../sql/scopes/schema.ts';
import { IS_VOLATILE, KEEPS_NO_STATE, MAY_WRITE, OPERATOR_AND_CAST_FUNCTIONS } from '../compiled-functions.ts';
import { NOT_BUILT_IN } from '../sql/fragments.ts';
import { readExpression, type Expression, type WithTrees } from './expression.ts';
import { objectKind } from './object-cache.ts';
import { FIRST_USER_OID, isPermanent, jsonRows, versionOfRows } from './query.ts';
import { isDeterministic, type RelationDefinition } from './relations.ts';

/** The definitions of a database's objects, by OID. Temporary objects and the proxy's relations are omitted. */
export interface Definitions {
  readonly relations: ReadonlyMap<number, RelationDefinition>;
  readonly functions: ReadonlyMap<number, FunctionDefinition>;
  readonly types: ReadonlyMap<number, TypeDefinition>;
  readonly schemas: ReadonlyMap<number, SchemaDefinition>;
  readonly roles: readonly Role[];
  readonly implicitCalls: ImplicitCalls;
  readonly builtIns: BuiltIns;
}

const IS_USERS = `oid >= ${FIRST_USER_OID}`;

/** Returns SQL for a hash of the version of row `o` and of a further int8 value. */
const versionWith = (more: string): string =>
  `pg_catalog.hashtidextended(o.ctid, ((o.oid::int8 << 32) | o.xmin::text::int8) # (${more}))`;

/** The dummy OID under which a small list is cached as a single object. */
export const WHOLE_LIST = 0;
const AS_ONE_OBJECT = { from: `(SELECT ${WHOLE_LIST}::oid AS oid) o WHERE true`, weight: '1' };

export interface SchemaDefinition {
  readonly name: string;
  /** Whether the schema belongs to PostgreSQL or to the proxy. */
  readonly isSystem: boolean;
  /** The roles that have been granted USAGE. */
  readonly users: readonly number[];
}

export const SCHEMAS = objectKind(
  'schemas',
  {
    from: `pg_catalog.pg_namespace o, LATERAL (SELECT o.nspname) n WHERE ${isPermanent('o.oid')}`,
    version: versionWith('0'),
    weight: '1',
    columns: `o.nspname AS name, NOT ${NOT_BUILT_IN} AS "isSystem", ARRAY(
      SELECT DISTINCT g.grantee::int8 FROM pg_catalog.aclexplode(CASE
        WHEN o.nspacl IS NULL THEN pg_catalog.acldefault('n', o.nspowner)
        WHEN pg_catalog.cardinality(o.nspacl) > 0 THEN o.nspacl END) g
      WHERE g.privilege_type = 'USAGE' ORDER BY 1) AS users`,
  },
  (row: SchemaDefinition) => row,
);

/** A function, procedure or aggregate that is not built in. */
export interface FunctionDefinition {
  readonly schema: string;
  readonly isInSystemSchema: boolean;
  readonly name: string;
  readonly language: string;
  /** Whether the language is `c` or `internal`, as it is for every aggregate. */
  readonly isCompiled: boolean;
  /** The body, or the symbol of a compiled function. Empty for the proxy's own functions. */
  readonly source: string;
  readonly facts: SourceFacts;
  readonly isVolatile: boolean;
  /** See MAY_WRITE in catalog/compiled-functions.ts. */
  readonly mayWrite: boolean;
  readonly isInHarmlessLibrary: boolean;
  /** See KEEPS_NO_STATE in catalog/compiled-functions.ts. */
  readonly isInKnownLibrary: boolean;
  /** Whether SQL cannot call the function, as for the support functions of an index. */
  readonly isOnlyInternal: boolean;
  readonly returnsTrigger: boolean;
  readonly takesRow: boolean;
  /** Empty for a variadic or compiled function, and for the proxy's own functions. */
  readonly parameters: readonly RoutineParameter[];
  /** The SET clauses, as `name=value`. */
  readonly settings: readonly string[];
  /** The owner of a SECURITY DEFINER function. */
  readonly definer: number | null;
  /** The support functions of an aggregate. Empty for other functions. */
  readonly support: readonly number[];
  /** The SQL-standard body. */
  readonly body: Expression | undefined;
  readonly defaults: Expression | undefined;
}

/** Whether a function counts as user-defined. Some extensions create their C functions in pg_catalog. */
export const isUserDefined = ({ isInSystemSchema, language }: FunctionDefinition): boolean =>
  !isInSystemSchema || language === 'c';

/** Looks up any function, built in or not. The model lacks temporary functions. */
export const functionOf = ({ functions, builtIns }: Definitions, oid: number): FunctionSummary | undefined =>
  functions.get(oid) ?? builtIns.functions.get(oid);

export type FunctionSummary = Pick<FunctionDefinition, 'name' | 'schema' | 'isVolatile' | 'source'>;

/** Contrib libraries whose functions change nothing, even if they are volatile. */
const HARMLESS_LIBRARIES = '$libdir/uuid-ossp,$libdir/pgcrypto';

const PARAMETERS = `
SELECT coalesce(p.proargnames[a.at], '') AS name, a.type::int8,
  coalesce(p.proargmodes[a.at], 'i') IN ('i', 'b') AS "isInput",
  coalesce(p.proargmodes[a.at], 'i') IN ('i', 'b') OR p.prokind = 'p' AS "isPassed"
FROM pg_catalog.unnest(coalesce(p.proallargtypes, p.proargtypes::oid[])) WITH ORDINALITY a (type, at)
WHERE p.provariadic = 0 AND l.lanname IN ('sql', 'plpgsql') AND n.nspname <> 'multimaster' ORDER BY a.at`;

/** The alias `p` is for the conditions of catalog/compiled-functions.ts. */
export const FUNCTIONS = objectKind(
  'functions',
  {
    from: `pg_catalog.pg_proc o JOIN pg_catalog.pg_namespace n ON n.oid = o.pronamespace
      JOIN pg_catalog.pg_language l ON l.oid = o.prolang, LATERAL (SELECT o.*) p
      WHERE o.${IS_USERS} AND NOT pg_catalog.starts_with(n.nspname, 'pg_temp_')`,
    version: versionWith(`pg_catalog.hashnameextended(n.nspname, pg_catalog.hashnameextended(l.lanname, CASE
      WHEN o.prokind = 'a' THEN ${versionOfRows('pg_aggregate WHERE aggfnoid = o.oid')}
      WHEN l.lanname = 'c' THEN (o.oid IN (${OPERATOR_AND_CAST_FUNCTIONS}))::int4 ELSE 0 END))`),
    weight: '5 + pg_catalog.octet_length(o.prosrc) / 200',
    columns: String.raw`n.nspname AS schema, NOT ${NOT_BUILT_IN} AS "isInSystemSchema", p.proname AS name,
      l.lanname AS language, l.lanname IN ('c', 'internal') AS "isCompiled",
      CASE n.nspname WHEN 'multimaster' THEN '' ELSE p.prosrc END AS source,
      ${IS_VOLATILE} AS "isVolatile", ${MAY_WRITE} AS "mayWrite",
      coalesce(p.probin, '') = ANY ('{${HARMLESS_LIBRARIES}}') AS "isInHarmlessLibrary",
      coalesce(${KEEPS_NO_STATE}, false) AS "isInKnownLibrary",
      'pg_catalog.internal'::regtype = ANY (p.proargtypes) AS "isOnlyInternal",
      p.prorettype = 'pg_catalog.trigger'::regtype AS "returnsTrigger",
      coalesce((SELECT typtype IN ('c', 'p') FROM pg_catalog.pg_type t WHERE t.oid = p.proargtypes[0]), false)
        AS "takesRow",
      ${jsonRows(PARAMETERS)} AS parameters, coalesce(p.proconfig, '{}') AS settings,
      CASE WHEN p.prosecdef THEN p.proowner::int8 END AS definer,
      coalesce((
        SELECT pg_catalog.array_remove(ARRAY[aggtransfn, aggfinalfn, aggcombinefn, aggserialfn, aggdeserialfn,
          aggmtransfn, aggminvtransfn, aggmfinalfn]::oid[]::int8[], 0::int8)
        FROM pg_catalog.pg_aggregate WHERE aggfnoid = p.oid), '{}') AS support,
      p.prosqlbody::text AS body, p.proargdefaults::text AS defaults`,
  },
  async (row: WithTrees<Omit<FunctionDefinition, 'facts'>, 'body' | 'defaults'>): Promise<FunctionDefinition> => ({
    ...row,
    facts: await analyze('sourceFacts', [row.source, row.language]),
    body: readExpression(row.body),
    defaults: readExpression(row.defaults),
  }),
);

/** A domain, an enum type or citext. */
export interface TypeDefinition {
  readonly name: string;
  readonly isEnum: boolean;
  readonly isCitext: boolean;
  readonly base: number;
  readonly typmod: number;
  /** Whether a cast to the type can change a value, or how it is compared. */
  readonly altersValues: boolean;
  readonly default: Expression | undefined;
  readonly checks: Expression | undefined;
}

const IS_CITEXT = `o.typtype = 'b' AND o.typname = 'citext'`;
const IS_MODELED_TYPE = `(o.typtype IN ('d', 'e') OR ${IS_CITEXT})`;

export const TYPES = objectKind(
  'types',
  {
    // Most rows of pg_type are the row types of users' tables. The cast avoids an index scan, which would be slower,
    // and CASE avoids looking up the schemas of those rows.
    from: `pg_catalog.pg_type o WHERE ${IS_MODELED_TYPE} AND o.oid::int8 >= ${FIRST_USER_OID}
      AND CASE WHEN ${IS_MODELED_TYPE} THEN ${isPermanent('o.typnamespace')} END`,
    version: versionWith(
      `CASE o.typtype WHEN 'd' THEN ${versionOfRows('pg_constraint WHERE contypid = o.oid')} ELSE 0 END`,
    ),
    weight: '10',
    columns: `o.typname AS name, o.typtype = 'e' AS "isEnum", o.typbasetype::int8 AS base,
      ${IS_CITEXT} AS "isCitext", o.typtypmod AS typmod,
      o.typtypmod <> -1 OR NOT ${isDeterministic('o.typcollation')} AS "altersValues",
      o.typdefaultbin::text AS default,
      (SELECT pg_catalog.string_agg(conbin::text, ' ') FROM pg_catalog.pg_constraint WHERE contypid = o.oid) AS checks`,
  },
  (row: WithTrees<TypeDefinition, 'default' | 'checks'>): TypeDefinition => ({
    ...row,
    default: readExpression(row.default),
    checks: readExpression(row.checks),
  }),
);

const THIS_DATABASE = 'pg_database WHERE datname = pg_catalog.current_database()';

export const ROLES = objectKind(
  'roles',
  {
    ...AS_ONE_OBJECT,
    version: versionOfRows('pg_authid', 'pg_auth_members', THIS_DATABASE),
    columns: `${jsonRows(`
      SELECT u.oid::int8, rolname AS name, rolsuper AS "isSuperuser", ARRAY(
        SELECT roleid::int8 FROM pg_catalog.pg_auth_members WHERE member = u.oid UNION ALL
        SELECT 'pg_database_owner'::regrole::oid::int8 FROM pg_catalog.${THIS_DATABASE} AND datdba = u.oid
      ) AS "memberOf", ARRAY(
        SELECT roleid::int8 FROM pg_catalog.pg_auth_members
        WHERE member = u.oid AND NOT rolsuper AND pg_catalog.pg_has_role(u.oid, roleid, 'USAGE')
      ) AS "inheritsFrom" FROM pg_catalog.pg_authid u ORDER BY 1`)} AS roles`,
  },
  ({ roles }: { readonly roles: readonly Role[] }) => roles,
);

/** The user-defined objects through which any statement can call a function without naming it. */
export interface ImplicitCalls {
  readonly operators: readonly Readonly<{ oid: number; schema: number; name: string; function: number }>[];
  /** `types` has the names of the source and target types, unless they are built in. */
  readonly casts: readonly Readonly<{ function: number; types: readonly string[] }>[];
  /** The support functions of operator families and range types. */
  readonly support: readonly number[];
  /** The functions of event triggers. */
  readonly eventTriggers: readonly number[];
}

const OPERATORS = `pg_operator WHERE ${IS_USERS}`;
const CASTS = `pg_cast WHERE ${IS_USERS} OR castfunc >= ${FIRST_USER_OID}`;
const FAMILY_SUPPORT = `pg_amproc WHERE amproc::oid >= ${FIRST_USER_OID}`;

export const IMPLICIT_CALLS = objectKind(
  'implicit calls',
  {
    ...AS_ONE_OBJECT,
    version: versionOfRows(
      OPERATORS,
      CASTS,
      `pg_type WHERE oid = ANY (ARRAY(
        SELECT pg_catalog.unnest(ARRAY[castsource, casttarget]) FROM pg_catalog.${CASTS}))`,
      FAMILY_SUPPORT,
      'pg_range',
      'pg_event_trigger',
    ),
    columns: `${jsonRows(`
      SELECT oid::int8, oprnamespace::int8 AS schema, oprname AS name, oprcode::oid::int8 AS function
      FROM pg_catalog.${OPERATORS} ORDER BY 1`)} AS operators,
    ${jsonRows(`
      SELECT castfunc::int8 AS function, ARRAY(
        SELECT typname FROM pg_catalog.pg_type WHERE oid = ANY (ARRAY[castsource, casttarget]) AND ${IS_USERS}) AS types
      FROM pg_catalog.${CASTS} ORDER BY oid`)} AS casts,
    ARRAY(
      SELECT amproc::oid::int8 FROM pg_catalog.${FAMILY_SUPPORT}
      UNION SELECT rngsubdiff::oid::int8 FROM pg_catalog.pg_range ORDER BY 1) AS support,
    ARRAY(SELECT evtfoid::int8 FROM pg_catalog.pg_event_trigger ORDER BY 1) AS "eventTriggers"`,
  },
  (row: ImplicitCalls) => row,
);

/** The objects that initdb has created. */
export interface BuiltIns {
  /** `source` is empty except for trigger functions. */
  readonly functions: ReadonlyMap<number, FunctionSummary>;
  /** The names of the relations outside information_schema. */
  readonly relations: readonly string[];
  /** The OID of pg_sequences. */
  readonly sequencesView: number;
}

export const BUILT_INS = objectKind(
  'built-in objects',
  {
    ...AS_ONE_OBJECT,
    version: versionOfRows(`pg_proc WHERE NOT ${IS_USERS}`, `pg_class WHERE NOT ${IS_USERS}`),
    columns: `ARRAY(
      SELECT pg_catalog.json_build_array(oid::int8, proname, pronamespace::regnamespace, provolatile = 'v',
        CASE prorettype WHEN 'pg_catalog.trigger'::regtype THEN prosrc ELSE '' END)
      FROM pg_catalog.pg_proc WHERE NOT ${IS_USERS}) AS functions,
    ARRAY(
      SELECT relname FROM pg_catalog.pg_class
      WHERE NOT ${IS_USERS} AND relnamespace::regnamespace::text <> 'information_schema') AS relations,
    'pg_catalog.pg_sequences'::regclass::int8 AS view`,
  },
  (row: { functions: [number, string, string, boolean, string][]; relations: string[]; view: number }): BuiltIns => ({
    functions: new Map(
      row.functions.map(([oid, name, schema, isVolatile, source]) => [oid, { name, schema, isVolatile, source }]),
    ),
    relations: row.relations,
    sequencesView: row.view,
  }),
);
