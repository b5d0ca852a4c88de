-- A replicated schema statement refers to roles by name, and no lock keeps a role from being renamed. By the time of
-- the replay, the name may belong to no role or to a different one. So a transaction records the roles whose names
-- occur in the statements that it sends, and fails with 40001 at COMMIT if another transaction has renamed one of them.

-- @install

-- Records the OID and current name of each role whose name occurs in the text "sent".
CREATE OR REPLACE FUNCTION multimaster.note_roles(sent text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  folded text := lower(sent);
BEGIN
  PERFORM set_config('multimaster.named_roles', (jsonb_object_agg(r.oid, r.rolname) || {{named_roles}})::text, true)
  FROM pg_roles r WHERE strpos(folded, lower(r.rolname::text COLLATE "default")) > 0 HAVING count(*) > 0;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.refuse_renamed_roles() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  renamed text;
BEGIN
  SELECT n.value INTO renamed FROM jsonb_each_text({{named_roles}}) n JOIN pg_authid r ON r.oid = n.key::oid
  -- pg_get_userbyid() also sees a rename that is newer than a REPEATABLE READ snapshot.
  WHERE CASE WHEN n.value <> r.rolname OR n.value <> pg_get_userbyid(r.oid) THEN NOT {{is_own_row(r)}} END;
  IF NOT FOUND THEN RETURN; END IF;
  RAISE EXCEPTION 'could not serialize access due to concurrent renaming of role "%"', renamed
    USING ERRCODE = 'serialization_failure', HINT = 'The transaction might succeed if retried.',
      DETAIL = 'Its schema statements are replicated with the role names that were valid when they ran.';
END
$function$;

-- @grants

-- Every session that changes the schema calls these.
GRANT EXECUTE ON FUNCTION multimaster.note_roles(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_renamed_roles() TO PUBLIC;

-- @define named_roles
coalesce(nullif(current_setting('multimaster.named_roles', true), ''), '{}')::jsonb

-- @define refuse_renamed_roles
-- A PL/pgSQL statement for the probe at COMMIT. It fails if a role that the transaction's schema statements name was
-- renamed concurrently. It works under any search_path.
IF pg_catalog.current_setting('multimaster.named_roles', true) OPERATOR(pg_catalog.<>) '' THEN
  PERFORM multimaster.refuse_renamed_roles();
END IF;
