/** A type that a user or an extension has created. Only a logical copy includes the row types of relations. */
export interface UserType {
  readonly schema: string;
  readonly name: string;
  /** The OIDs of the type, its array type and, for a range, the multirange type and its array type. */
  readonly oids: readonly number[];
  /** The OIDs of an enum's labels. Only a logical copy has them. */
  readonly labels?: Readonly<Record<string, string>> | null;
}

const IN_USER_SCHEMA = `n.nspname !~ '^(pg_temp_|multimaster$|information_schema$)'`;

/**
 * A query that returns each `UserType` of a database. It works without schema multimaster. Array types are not listed
 * by name, because their generated names can differ between servers.
 */
export const USER_TYPES = `
SELECT n.nspname AS schema, t.typname AS name,
  to_json(array_remove(array_remove(ARRAY[t.oid, t.typarray, m.oid, m.typarray]::int8[], NULL), 0)) AS oids
FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace
LEFT JOIN pg_range r ON r.rngtypid = t.oid LEFT JOIN pg_type m ON m.oid = r.rngmultitypid
WHERE t.oid >= 16384 AND (t.typarray <> 0 OR NOT t.typisdefined) AND t.typtype <> 'm'
  AND (t.typrelid = 0 OR (SELECT c.relkind = 'c' FROM pg_class c WHERE c.oid = t.typrelid))
  AND ${IN_USER_SCHEMA}
ORDER BY 1, 2`;

export const USER_TYPES_WITH_LABELS = `
SELECT t.*,
  (SELECT json_object_agg(e.enumlabel, e.oid) FROM pg_enum e WHERE e.enumtypid = (t.oids ->> 0)::oid) AS labels
FROM (${USER_TYPES}) t`;

/** Adds the row types of relations. */
export const COPIED_TYPES = `${USER_TYPES_WITH_LABELS}
UNION ALL
SELECT n.nspname, t.typname, to_json(array_remove(ARRAY[t.oid, t.typarray]::int8[], 0)), NULL
FROM pg_class c JOIN pg_type t ON t.oid = c.reltype JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.oid >= 16384 AND c.relkind <> 'c' AND ${IN_USER_SCHEMA}`;
