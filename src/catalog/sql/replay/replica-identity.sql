-- Gives every table and leaf partition a replica identity, because an UPDATE of a published table without one fails
-- with 55000. A table without a usable primary key (see is_identity) gets REPLICA IDENTITY FULL, and returns to DEFAULT
-- once it has such a key. A usable identity that the user has chosen is left unchanged.
--
-- This file also makes replay check deferrable keys.

-- @install

-- Sets a table's replica identity, and records the original one so that it can be restored.
CREATE OR REPLACE FUNCTION multimaster.set_identity(relation regclass, original "char", clause text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.execute_keeping_plans(format('ALTER TABLE %s REPLICA IDENTITY %s', relation, clause));
  INSERT INTO multimaster.identity AS known (relation, original) VALUES (set_identity.relation, set_identity.original)
    ON CONFLICT DO NOTHING;
END
$function$;

-- Returns the REPLICA IDENTITY clause for a table without a usable primary key, normally FULL. PostgreSQL 18 cannot
-- update a table that has both FULL and a virtual generated column, so such a table uses any suitable unique index.
CREATE OR REPLACE FUNCTION multimaster.full_identity(relation regclass) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN coalesce((
    SELECT format('USING INDEX %I', c.relname)
    FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
    WHERE i.indrelid = relation AND i.indisunique AND i.indimmediate AND i.indisvalid
      AND i.indpred IS NULL AND i.indexprs IS NULL
      AND NOT EXISTS (
        SELECT FROM pg_attribute a
        WHERE a.attrelid = relation AND a.attnum = ANY (i.indkey) AND NOT a.attnotnull
      )
      AND {{has_virtual_column}}
    ORDER BY i.indnkeyatts, c.relname LIMIT 1
  ), 'FULL');
END
$function$;

-- Whether a unique index can serve as replica identity. Before PostgreSQL 18 it must have no generated column: such
-- columns are not decoded, and the rest of the key could match several rows.
CREATE OR REPLACE FUNCTION multimaster.is_identity(index oid) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
  SELECT i.indimmediate AND i.indisvalid AND (
    current_setting('server_version_num')::int >= 180000 OR NOT EXISTS (
      SELECT FROM pg_attribute a
      WHERE a.attrelid = i.indrelid AND a.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1])
        AND a.attgenerated <> ''
    ))
  FROM pg_index i WHERE i.indexrelid = index
$function$;

CREATE OR REPLACE FUNCTION multimaster.fix_identity(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  current "char";
  has_key boolean;
  ours boolean;
BEGIN
  SELECT c.relreplident INTO current FROM pg_class c
  WHERE c.oid = relation AND c.relkind = 'r' AND c.relpersistence <> 't' AND c.oid >= 16384;
  IF NOT FOUND THEN RETURN; END IF;
  SELECT EXISTS (
    SELECT FROM pg_index i WHERE i.indrelid = relation AND i.indisprimary AND multimaster.is_identity(i.indexrelid)
  ) INTO has_key;
  -- "ours" is true if the proxy has set the current identity. multimaster.identity is read only when necessary, because
  -- the read would make SERIALIZABLE transactions that create unrelated tables conflict.
  ours := false;
  IF has_key AND current IN ('f', 'i') THEN
    SELECT EXISTS (SELECT FROM multimaster.identity k WHERE k.relation = fix_identity.relation) INTO ours;
  END IF;
  -- If the table's original identity was NOTHING ('n') or FULL ('f'), the proxy changed it to DEFAULT. So the current
  -- FULL or USING INDEX was set by the user, not by the proxy.
  IF has_key AND current IN ('f', 'i') AND ours THEN
    DELETE FROM multimaster.identity k WHERE k.relation = fix_identity.relation AND k.original IN ('n', 'f');
    ours := NOT FOUND;
  END IF;

  IF current = 'i' AND NOT (ours AND has_key) AND EXISTS (
    SELECT FROM pg_index i WHERE i.indrelid = relation AND i.indisreplident AND multimaster.is_identity(i.indexrelid)
  ) THEN
    RETURN;
  END IF;
  IF has_key THEN
    IF current IN ('f', 'i') AND ours THEN
      PERFORM multimaster.execute_keeping_plans(format('ALTER TABLE %s REPLICA IDENTITY DEFAULT', relation));
      DELETE FROM multimaster.identity k WHERE k.relation = fix_identity.relation AND k.original = 'd';
    ELSIF current IN ('n', 'i') OR current = 'f' AND {{has_virtual_column}} THEN
      IF current <> 'i' THEN
        RAISE NOTICE 'table "%" keeps its key as replica identity', relation
          USING DETAIL = 'The other nodes find changed rows by it.';
      END IF;
      PERFORM multimaster.set_identity(relation, current, 'DEFAULT');
    END IF;
  ELSIF current <> 'f' THEN
    PERFORM multimaster.set_identity(relation, current, multimaster.full_identity(relation));
  END IF;
END
$function$;

-- On the origin, after ALTER TABLE, records on all nodes the replica identity that the statement has declared. Only its
-- text can show that, because PostgreSQL changes nothing if the proxy had chosen the same identity.
CREATE OR REPLACE FUNCTION multimaster.record_declared_identity(relation regclass, written text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  declared text;
  statement text;
BEGIN
  SELECT CASE WHEN translate(lower(m[1]), 'u', 'i') = c.relreplident::text
    THEN 'DELETE FROM multimaster.identity'
    ELSE format('UPDATE multimaster.identity SET original = %L', translate(lower(m[1]), 'u', 'i')) END
  INTO declared
  FROM pg_class c JOIN multimaster.identity k ON k.relation = c.oid,
    string_to_table(regexp_replace(written COLLATE "C", '--[^\n]*|/\*([^*]|\*(?!/))*\*/', ' ', 'g'), ';')
      WITH ORDINALITY s (text, number),
    regexp_match(s.text, '\mreplica\s+identity\s+([dfnu])', 'i') m
  WHERE c.oid = record_declared_identity.relation AND m IS NOT NULL AND s.text ~* (
    '(?<![\w$])' || regexp_replace(replace(c.relname, '"', '""'), '((?=[[:ascii:]])\W)', '\\\1', 'g') || '(?![\w$])')
  ORDER BY s.number DESC LIMIT 1;
  IF NOT FOUND THEN RETURN; END IF;
  statement := format('%s WHERE relation = %L::regclass', declared, relation);
  EXECUTE statement;
  PERFORM multimaster.run_on_others(statement);
END
$function$;

-- Returns the replica identity that a table would have without the proxy, for sql/dumped-catalogs.ts.
CREATE OR REPLACE FUNCTION multimaster.declared_identity(relation oid, current "char") RETURNS "char"
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
#variable_conflict use_variable
BEGIN
  IF relation < 16384 THEN RETURN current; END IF;
  IF current = 'i' AND NOT {{has_virtual_column}} THEN RETURN current; END IF;
  RETURN coalesce((SELECT k.original FROM multimaster.identity k WHERE k.relation = relation), current);
END
$function$;

-- Makes replay check a table's deferrable keys. The index of such a key accepts duplicates, and an internal trigger
-- rejects them later. That trigger fires during replay only if it is ENABLE ALWAYS.
CREATE OR REPLACE FUNCTION multimaster.fix_deferrable(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  tgname name;
BEGIN
  FOR tgname IN
    SELECT t.tgname FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint AND k.conrelid = t.tgrelid
    WHERE t.tgrelid = relation AND t.tgenabled = 'O' AND k.contype IN ('p', 'u', 'x') AND k.condeferrable
  LOOP
    PERFORM multimaster.execute_quietly(format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', relation, tgname));
  END LOOP;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.declared_identity(oid, "char") TO PUBLIC;

-- @define has_virtual_column
EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = relation AND a.attgenerated = 'v')

-- @export restore_identities
-- A query for the statements that restore the replica identities, and the triggers of deferrable constraints, as their
-- owners defined them.
SELECT format('ALTER TABLE %s REPLICA IDENTITY %s', k.relation,
  CASE k.original WHEN 'n' THEN 'NOTHING' WHEN 'f' THEN 'FULL' ELSE 'DEFAULT' END)
FROM multimaster.identity k JOIN pg_class c ON c.oid = k.relation
UNION ALL
SELECT format('ALTER TABLE %s ENABLE TRIGGER %I', t.tgrelid::regclass, t.tgname)
FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint AND k.conrelid = t.tgrelid
JOIN pg_class c ON c.oid = t.tgrelid
WHERE t.tgenabled = 'A' AND k.contype IN ('p', 'u', 'x') AND c.relkind = 'r'
