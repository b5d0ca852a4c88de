/**
 * Creates a function that fails if it runs with a superuser's rights, and otherwise returns its argument. PostgreSQL
 * calls `witness(1)` in an index or a constraint as soon as it plans a query.
 */
export const WITNESS = `CREATE FUNCTION witness(x int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
  BEGIN
    IF has_table_privilege('pg_authid', 'SELECT') THEN RAISE 'the witness ran as %', current_user; END IF;
    RETURN x;
  END $$`;
