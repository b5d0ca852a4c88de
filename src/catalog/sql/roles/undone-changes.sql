-- Replicates the removal of a membership, setting, comment or parameter's ACL that the same transaction has added and
-- already sent. No connection of the origin can see such a row any more. The origin therefore lists the rows that it
-- has written and still has, and each other node removes the rest of those that its replay has written.

-- @install

-- Returns each row that the transaction has written, as a key without OIDs and a statement that removes the row. The
-- key omits a grantor that is a superuser, because the name that PostgreSQL records for it depends on the server.
CREATE OR REPLACE FUNCTION multimaster.written_shared_rows() RETURNS TABLE (key jsonb, removal text, place tid)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN QUERY
  SELECT jsonb_build_array('member', r.rolname, m.rolname, CASE WHEN NOT g.rolsuper THEN g.rolname END),
    format('REVOKE %I FROM %I GRANTED BY %I', r.rolname, m.rolname, g.rolname), a.ctid
  FROM pg_auth_members a JOIN pg_authid r ON r.oid = a.roleid JOIN pg_authid m ON m.oid = a.member
  JOIN pg_authid g ON g.oid = a.grantor WHERE {{is_own_row(a)}}
  UNION ALL
  SELECT jsonb_build_array('setting', d.datname, r.rolname),
    format('DELETE FROM pg_db_role_setting WHERE setdatabase = %s AND setrole = %s', s.setdatabase, s.setrole), s.ctid
  FROM pg_db_role_setting s LEFT JOIN pg_database d ON d.oid = s.setdatabase LEFT JOIN pg_authid r ON r.oid = s.setrole
  WHERE {{is_own_row(s)}}
  UNION ALL
  SELECT jsonb_build_array('comment', i.type, i.object_names[1]),
    format('COMMENT ON %s %I IS NULL', i.type, i.object_names[1]), d.ctid
  FROM pg_shdescription d, pg_identify_object_as_address(d.classoid, d.objoid, 0) i WHERE {{is_own_row(d)}}
  UNION ALL
  SELECT jsonb_build_array('parameter', p.parname), multimaster.acl_statement(format('PARAMETER %I', p.parname), NULL),
    p.ctid
  FROM pg_parameter_acl p WHERE {{is_own_row(p)}};
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.send_remaining_rows() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT multimaster.run_on_others(multimaster.call_statement('remove_undone_rows',
    ARRAY[coalesce(jsonb_agg(w.key), '[]')::text]))
  FROM multimaster.written_shared_rows() w
$function$;

-- Runs during replay. Later rows are removed first, because a membership can depend on an earlier one of its grantor.
CREATE OR REPLACE FUNCTION multimaster.remove_undone_rows(remaining jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  statement text;
BEGIN
  FOREACH statement IN ARRAY ARRAY(
    SELECT w.removal FROM multimaster.written_shared_rows() w
    WHERE w.key NOT IN (SELECT jsonb_array_elements(remaining)) ORDER BY w.place DESC)
  LOOP
    EXECUTE statement;
  END LOOP;
END
$function$;
