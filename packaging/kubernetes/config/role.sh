# Creates the application's role on all nodes, and gives it the database. An existing role keeps its password.
source /config/functions.sh

cluster='host=pgmm dbname=app sslmode=verify-full sslrootcert=/tls/ca.crt'
until pg_isready -h pgmm; do sleep 2; done
superuser_psql "$cluster" <<'END'
\set name `cat /role/username`
\set password `cat /role/password`
SELECT NOT EXISTS (SELECT FROM pg_roles WHERE rolname = :'name') AS is_missing \gset
\if :is_missing
  -- The server would otherwise log the password with a failed statement.
  SET log_min_error_statement = panic;
  BEGIN;
  CREATE ROLE :"name" LOGIN PASSWORD :'password';
  ALTER DATABASE app OWNER TO :"name";
  COMMIT;
\endif
END
