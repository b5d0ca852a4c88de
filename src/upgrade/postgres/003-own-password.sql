-- Adds the column for the proxy's password; see catalog/sql/security/own-access.sql.

-- @migrate
-- ADD COLUMN IF NOT EXISTS would wait for any prepared transaction that has read the table, even if the column exists.
-- The proxy cannot finish such a transaction until the installation is done.
DO $do$
BEGIN
  IF NOT EXISTS (
    SELECT FROM pg_attribute WHERE attrelid = to_regclass('multimaster.own_role') AND attname = 'password'
  ) THEN
    ALTER TABLE IF EXISTS multimaster.own_role ADD COLUMN password bytea;
  END IF;
END
$do$;
