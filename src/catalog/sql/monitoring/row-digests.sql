-- The digests by which the nodes compare their data in the background (src/features/comparison).
--
-- A _chunk_ is the part of a table whose keys are greater than `after` and at most `through`; a null bound means no
-- limit. If `most` is given, a digest function chooses `through` so that the chunk has that many rows. The result is a
-- Chunk of features/comparison/chunk.ts.

-- @install

CREATE OR REPLACE FUNCTION multimaster.compared_tables() RETURNS SETOF text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT c.oid::regclass::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
  WHERE c.relkind IN ('r', 'm') AND c.relpersistence = 'p' AND c.relispopulated
    AND ({{is_user_schema}} OR c.oid = 'pg_largeobject'::regclass)
  ORDER BY 1
$function$;

-- Returns the digests of a chunk, which is the rows with after < key <= through. Returns null if there is no such
-- table.
--
-- The caller must roll back the transaction. The rows may have to be read under the role of the table's owner, and that
-- may create helper objects such as a view.
CREATE OR REPLACE FUNCTION multimaster.digest_rows(name text, after text[], through text[], most int) RETURNS json
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET row_security = off SET constraint_exclusion = off
SET max_parallel_workers_per_gather = 0 AS $function$
DECLARE
  relation regclass := to_regclass(name);
  owner name;
  key record;
  columns text;
BEGIN
  IF relation IS NULL THEN RETURN NULL; END IF;
  owner := multimaster.role_to_read(relation);
  -- A table is compared in key ranges only if its primary key consists of built-in types. With any other type, parsing
  -- the bounds of a range could run a user's code.
  SELECT string_agg(format('t.%I AS k%s, ', a.attname, u.n), '' ORDER BY u.n) AS columns,
    string_agg('k' || u.n, ', ' ORDER BY u.n) AS names,
    string_agg(format('k%s::text', u.n), ', ' ORDER BY u.n) AS texts,
    array_agg(format_type(a.atttypid, a.atttypmod) ORDER BY u.n) AS types
  INTO key FROM pg_index i, unnest(i.indkey[0:i.indnkeyatts - 1]) WITH ORDINALITY u (attnum, n), pg_attribute a
  WHERE i.indrelid = relation AND (i.indisprimary OR i.indexrelid = 'pg_largeobject_loid_pn_index'::regclass)
    AND a.attrelid = relation AND a.attnum = u.attnum
  HAVING bool_and(a.atttypid < 16384 AND a.atttypid::regtype::text !~ '^reg');
  columns := format('%s(%s)::text COLLATE "C" AS content, t.xmin::text AS version', key.columns,
    {{compared_row(relation)}});
  IF most IS NOT NULL AND key.names IS NOT NULL THEN
    through := multimaster.ask_owner(owner, relation, columns,
      format('SELECT ARRAY[%s] FROM (SELECT %s FROM source WHERE %s ORDER BY %2$s OFFSET %4$s LIMIT 1) last',
        key.texts, key.names, multimaster.key_condition(key.names, key.types, '>', after), most - 1));
  END IF;
  RETURN json_build_object('through', through, 'buckets', multimaster.ask_owner(owner, relation, columns, format($query$
    SELECT coalesce(json_object_agg(b.number, json_build_array(b.content, b.version)), '{}') FROM (
      -- Rows are hashed into 64 buckets, each with its own digest, so a changed row does not affect all digests.
      SELECT hashtextextended(r.content, 0) & 63, sum(hashtextextended(r.content, 1))::text,
        sum(hashtextextended(r.version, 0))::text
      FROM (SELECT content, version FROM source WHERE %s AND %s OFFSET 0) r GROUP BY 1
    ) b (number, content, version)$query$,
    multimaster.key_condition(key.names, key.types, '>', after),
    multimaster.key_condition(key.names, key.types, '<=', through)))::json);
END
$function$;

-- Returns the text of a condition that compares the key columns with "bound", or 'true' if there is no bound.
CREATE OR REPLACE FUNCTION multimaster.key_condition(names text, types text[], operator text, bound text[]) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT coalesce('(' || names || ') ' || operator || ' ('
    || string_agg(format('%L::%s', b.value, b.type), ', ' ORDER BY b.n) || ')', 'true')
  FROM unnest(bound, types) WITH ORDINALITY b (value, type, n) WHERE bound IS NOT NULL
$function$;

-- Returns a digest for the definition of each relation and function whose name is in the given range. The result has
-- the format of digest_rows(), with one entry of "buckets" for each object. It is null while a job runs, because the
-- nodes finish a job at different times.
CREATE OR REPLACE FUNCTION multimaster.digest_schema(after text[], through text[], most int) RETURNS json
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
BEGIN
  IF EXISTS (SELECT FROM multimaster.job WHERE NOT ended) THEN RETURN NULL; END IF;
  RETURN (
    SELECT json_build_object('through', CASE WHEN most IS NULL THEN through WHEN count(*) = most
      THEN ARRAY[max(o.label)] END,
      'buckets', coalesce(json_object_agg(o.label,
        json_build_array(md5(concat(multimaster.describe_object(o.kind, o.name),
        CASE o.kind WHEN 'relation' THEN multimaster.describe_object('privileges on', o.name) END)), o.version)), '{}'))
    FROM (
      SELECT o.*, concat(o.kind, ' ', o.name) COLLATE "C" AS label FROM (
        SELECT 'relation', c.oid::regclass::text, c.xmin::text FROM pg_class c
          JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE {{is_user_schema}} AND {{is_plain_object(c)}} AND NOT EXISTS (
          SELECT FROM pg_index i JOIN pg_depend d ON d.classid = c.tableoid AND d.objid = i.indrelid
            WHERE i.indexrelid = c.oid AND d.deptype = 'e')
        UNION ALL
        SELECT 'function', p.oid::regprocedure::text, p.xmin::text FROM pg_proc p
          JOIN pg_namespace n ON n.oid = p.pronamespace
        WHERE {{is_user_schema}} AND {{is_plain_object(p)}}
      ) o (kind, name, version)
      WHERE coalesce(concat(o.kind, ' ', o.name) COLLATE "C" > after[1], true)
        AND coalesce(concat(o.kind, ' ', o.name) COLLATE "C" <= through[1], true)
      ORDER BY label LIMIT most
    ) o);
END
$function$;

-- Returns a digest of each role, membership and list of settings, in the format of digest_schema(). Those of the whole
-- server are included only if `with_server` is true.
CREATE OR REPLACE FUNCTION multimaster.digest_roles(with_server boolean) RETURNS json
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT json_build_object('through', NULL, 'buckets', coalesce(json_object_agg(o.name, o.digests), '{}')) FROM (
    -- From PostgreSQL 16 on, a membership has a row for each grantor.
    SELECT r.row_name,
      ARRAY[md5(string_agg(DISTINCT r.in_any_version COLLATE "C", ', ')), string_agg(r.writer::text, ' ')]
    FROM multimaster.describe_rows('{pg_database,pg_db_role_setting}'::text[]
      || CASE WHEN with_server THEN '{pg_authid,pg_auth_members}'::text[] END, NULL, NULL, false) r
    WHERE with_server OR r.row_name ~ '(^| )database$' GROUP BY 1
  ) o (name, digests)
$function$;

-- Returns a digest of each role's password verifier, in the format of digest_schema(). The digest includes `key`,
-- because an MD5 verifier is enough to log in and must stay on its server.
CREATE OR REPLACE FUNCTION multimaster.digest_passwords(key text, omitted_role text) RETURNS json
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
  SELECT json_build_object('through', NULL, 'buckets', coalesce(json_object_agg(
    'password of role ' || quote_ident(a.rolname),
    ARRAY[encode(sha256(convert_to(key || a.rolpassword, getdatabaseencoding())), 'hex'), a.xmin::text]), '{}'))
  FROM pg_authid a WHERE a.rolpassword IS NOT NULL AND a.rolname <> omitted_role
$function$;

-- Returns a digest of each tablespace, of each comment and security label of a role, and of the privileges on each
-- parameter, in the format of digest_schema(). Grantors are omitted, because a logical copy does not keep them.
CREATE OR REPLACE FUNCTION multimaster.digest_server_objects() RETURNS json
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
  SELECT json_build_object('through', NULL, 'buckets', coalesce(json_object_agg(o.name, o.digests), '{}')) FROM (
    SELECT r.name, ARRAY[md5(string_agg(DISTINCT r.content COLLATE "C", ', ')), string_agg(r.writer::text, ' ')] FROM (
      SELECT d.row_name, d.in_any_version, d.writer
      FROM multimaster.describe_rows('{pg_tablespace,pg_shdescription,pg_shseclabel}', NULL, NULL, false) d
      WHERE d.row_name !~ '^(comment|security label) on database$'
      UNION ALL
      SELECT 'privileges on parameter ' || p.parname,
        concat_ws(' ', x.grantee::regrole, x.privilege_type, x.is_grantable), p.xmin
      FROM pg_parameter_acl p, aclexplode(p.paracl) x WHERE x.grantee <> 10
    ) r (name, content, writer) GROUP BY 1
  ) o (name, digests) HAVING NOT EXISTS (SELECT FROM multimaster.job WHERE NOT ended)
$function$;

-- Returns a digest of the names of the objects that each role owns, in the format of digest_schema(). Superusers are
-- omitted, because pg_shdepend has no rows for the bootstrap superuser, whose name can differ between the servers. So
-- are the parts of other objects, for which PostgreSQL versions record owners differently.
CREATE OR REPLACE FUNCTION multimaster.digest_owners() RETURNS json
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off SET jit = off AS $function$
  SELECT json_build_object('through', NULL, 'buckets', coalesce(json_object_agg(o.name, o.digests), '{}')) FROM (
    SELECT 'what role ' || quote_ident(a.rolname) || ' owns in database',
      ARRAY[sum(hashtextextended(concat(i.type, ' ', i.identity) COLLATE "C", 0))::text,
        sum(hashtextextended(s.xmin::text, 0))::text]
    FROM pg_shdepend s JOIN pg_authid a ON a.oid = s.refobjid, pg_identify_object(s.classid, s.objid, 0) i
    WHERE s.dbid = (SELECT b.oid FROM pg_database b WHERE b.datname = current_database())
      AND s.deptype = 'o' AND NOT a.rolsuper
      AND s.classid <> ALL ('{pg_largeobject,pg_default_acl,pg_user_mapping,pg_statistic_ext}'::regclass[])
      AND i.identity !~ '\m(multimaster|pg_temp|pg_toast|pgmm_views)(_|\M)'
      AND NOT EXISTS (
        SELECT FROM pg_depend d WHERE d.classid = s.classid AND d.objid = s.objid AND d.objsubid = 0
          AND (d.deptype IN ('e', 'i') OR d.refclassid <> 'pg_namespace'::regclass
            AND (pg_identify_object(d.refclassid, d.refobjid, 0)).schema ~ '^pg_temp')
        OFFSET 0)
    GROUP BY 1
  ) o (name, digests) HAVING NOT EXISTS (SELECT FROM multimaster.job WHERE NOT ended)
$function$;

-- Returns the OIDs that this server has chosen for types, in the format of digest_schema(). An array type counts under
-- the name of its element, because generated names can differ between servers. All row types of relations share the
-- bucket with the empty name.
CREATE OR REPLACE FUNCTION multimaster.digest_type_oids() RETURNS json
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT json_build_object('through', NULL, 'buckets', coalesce(json_object_agg(o.name, o.digests), '{}')) FROM (
    SELECT CASE WHEN c.relkind <> 'c' THEN '' ELSE format('%I.%I', n.nspname, t.typname) END,
      ARRAY[sum(hashtextextended(concat_ws(' ', n.nspname, t.typname, t.oid, t.typarray) COLLATE "C", 0))::text,
        sum(hashtextextended(t.xmin::text, 0))::text]
    FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace LEFT JOIN pg_class c ON c.oid = t.typrelid
    WHERE t.oid >= 16384 AND t.typarray <> 0 AND {{is_user_schema}}
      AND t.oid::bigint - {{first_type_oid}} NOT BETWEEN 0 AND {{type_oid_count}}
    GROUP BY 1
  ) o (name, digests) HAVING NOT EXISTS (SELECT FROM multimaster.job WHERE NOT ended)
$function$;

-- Returns the digests of a range of the large objects' OIDs, in the format of digest_rows().
CREATE OR REPLACE FUNCTION multimaster.digest_large_object_ids(after text[], through text[], most int) RETURNS json
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  WITH object AS (
    SELECT m.oid::bigint AS id, m.xmin::text AS version FROM pg_largeobject_metadata m
    WHERE m.oid > coalesce(after[1], '0')::oid AND m.oid <= coalesce(through[1], '4294967295')::oid
    ORDER BY m.oid LIMIT most
  )
  SELECT json_build_object(
    'through', CASE WHEN most IS NULL THEN through
      ELSE (SELECT ARRAY[max(o.id)::text] FROM object o HAVING count(*) = most) END,
    'buckets', coalesce(json_object_agg(b.number, ARRAY[b.content, b.version]), '{}'))
  FROM (
    SELECT o.id & 63, sum(hashint8extended(o.id, 0))::text, sum(hashtextextended(o.version, 0))::text
    FROM object o GROUP BY 1
  ) b (number, content, version)
$function$;

-- @define is_user_schema
n.nspname !~ '^(pg_|multimaster$|information_schema$)'

-- @define is_plain_object(row)
{{row}}.oid >= 16384 AND NOT EXISTS (
  SELECT FROM pg_depend d WHERE d.classid = {{row}}.tableoid AND d.objid = {{row}}.oid
    AND (d.deptype = 'e' OR (pg_identify_object(d.refclassid, d.refobjid, 0)).schema ~ '^pg_temp'))
