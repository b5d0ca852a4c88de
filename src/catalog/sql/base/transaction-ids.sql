-- Makes the 64-bit transaction IDs that clients see unique in the cluster (docs/how-to/outbox.md). Each server counts
-- its own, so the built-in functions add an offset in a client's session. The offset is a multiple of 2^32, so the
-- server only appears to be in a later epoch, and a cast to xid still gives the value of xmin.
--
--   bits 47 to 52   the node, so that an ID stays exact as a JSON number
--   bit 46          room for the server's own epochs
--   bits 32 to 45   chosen at random for each copy of the data, whose counter can be behind that of the former copy
--
-- PostgreSQL runs the C code of a built-in function unless the planner inlines its body. A body can therefore have no
-- subquery, and can use a parameter only once.
--
-- An ID that the proxy passes from a client's session to one of its own must come from a function with suffix `_here`.

-- @install

{{keep_original(pg_current_xact_id, (), xid8 STABLE)}}

{{keep_original(pg_current_xact_id_if_assigned, (), xid8 STABLE)}}

{{keep_original(pg_current_snapshot, (), pg_snapshot STABLE PARALLEL SAFE)}}

{{keep_original(pg_xact_status, (xid8), text STRICT PARALLEL SAFE)}}

DO $do$
BEGIN
  IF to_regproc('multimaster.node_xid_offset') IS NULL THEN {{define_xid_offset(0)}} END IF;
END
$do$;

CREATE OR REPLACE FUNCTION multimaster.xid_offset() RETURNS bigint STABLE PARALLEL SAFE COST 1
RETURN CASE WHEN {{is_client}} THEN multimaster.node_xid_offset() ELSE 0 END;

CREATE OR REPLACE FUNCTION pg_catalog.txid_current() RETURNS bigint STABLE COST 1
RETURN {{with_offset(pg_current_xact_id_here())}};

CREATE OR REPLACE FUNCTION pg_catalog.pg_current_xact_id() RETURNS xid8 STABLE COST 1
RETURN {{with_offset(pg_current_xact_id_here())}}::text::xid8;

CREATE OR REPLACE FUNCTION pg_catalog.txid_current_if_assigned() RETURNS bigint STABLE COST 1
RETURN {{with_offset(pg_current_xact_id_if_assigned_here())}};

CREATE OR REPLACE FUNCTION pg_catalog.pg_current_xact_id_if_assigned() RETURNS xid8 STABLE COST 1
RETURN {{with_offset(pg_current_xact_id_if_assigned_here())}}::text::xid8;

CREATE OR REPLACE FUNCTION multimaster.with_xid_offset(s pg_snapshot) RETURNS pg_snapshot STABLE PARALLEL SAFE
RETURN format('%s:%s:%s', {{with_offset(pg_snapshot_xmin(s))}}, {{with_offset(pg_snapshot_xmax(s))}},
  array_to_string(ARRAY(SELECT {{with_offset(x)}} FROM pg_snapshot_xip(s) x), ','))::pg_snapshot;

CREATE OR REPLACE FUNCTION pg_catalog.pg_current_snapshot() RETURNS pg_snapshot STABLE PARALLEL SAFE COST 1
RETURN {{client_snapshot}};

CREATE OR REPLACE FUNCTION pg_catalog.txid_current_snapshot() RETURNS txid_snapshot STABLE PARALLEL SAFE COST 1
RETURN {{client_snapshot}}::text::txid_snapshot;

-- Returns the server's own ID for one that a client has. An ID without any offset is taken as it is.
CREATE OR REPLACE FUNCTION multimaster.without_xid_offset(id xid8) RETURNS xid8
LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own numeric;
  highest numeric;
BEGIN
  IF NOT {{is_client}} THEN RETURN id; END IF;
  own := id::text::numeric - multimaster.xid_offset();
  highest := pg_snapshot_xmax(pg_current_snapshot_here())::text::numeric + 4294967296;
  IF own BETWEEN 0 AND highest THEN RETURN own::text::xid8; END IF;
  IF id::text::numeric <= highest OR id::text::numeric NOT BETWEEN {{xid_span}} AND 64 * {{xid_span}} THEN
    RETURN id;
  END IF;
  RAISE feature_not_supported USING MESSAGE = format('transaction ID %s was assigned by another server', id),
    DETAIL = format('The transaction ran on node %s.', id::text::bigint / {{xid_span}}),
    HINT = 'Call multimaster.current_gid() before COMMIT, and pass the result to multimaster.outcome() on any node.';
END
$function$;

CREATE OR REPLACE FUNCTION pg_catalog.pg_xact_status(xid8) RETURNS text PARALLEL SAFE COST 1
RETURN pg_xact_status_here(multimaster.without_xid_offset($1));

CREATE OR REPLACE FUNCTION pg_catalog.txid_status(bigint) RETURNS text PARALLEL SAFE COST 1
RETURN pg_xact_status_here(multimaster.without_xid_offset($1::text::xid8));

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.node_xid_offset() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.xid_offset() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.with_xid_offset(pg_snapshot) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.without_xid_offset(xid8) TO PUBLIC;

-- @uninstall

DO $do$
BEGIN
  IF to_regproc('multimaster.xid_offset') IS NULL THEN RETURN; END IF;
  {{restore_alias(txid_current(), bigint STABLE, pg_current_xact_id)}}
  {{restore_alias(txid_current_if_assigned(), bigint STABLE, pg_current_xact_id_if_assigned)}}
  {{restore_alias(txid_current_snapshot(), txid_snapshot STABLE PARALLEL SAFE, pg_current_snapshot)}}
  {{restore_alias(txid_status(bigint), text PARALLEL SAFE, pg_xact_status)}}
END
$do$;

{{restore_original(pg_current_xact_id, (), xid8 STABLE STRICT)}}

{{restore_original(pg_current_xact_id_if_assigned, (), xid8 STABLE STRICT)}}

{{restore_original(pg_current_snapshot, (), pg_snapshot STABLE STRICT PARALLEL SAFE)}}

{{restore_original(pg_xact_status, (xid8), text STRICT PARALLEL SAFE)}}

-- @export choose_xid_offset(is_new_node)
-- Gives this copy of the database its offset, unless it has one.
DO $do$
DECLARE
  node bigint := (SELECT i.node_id FROM multimaster.installation i);
BEGIN
  IF {{is_new_node}} OR multimaster.node_xid_offset() / {{xid_span}} <> node THEN
    {{define_xid_offset(node * {{xid_span}} + (floor(random() * 16384)::bigint << 32))}}
  END IF;
END
$do$;

-- @export remove_xid_offset(tables)
-- Removes the offset, unless the query `tables` finds one that stores IDs: a reader would never see the higher ones.
DO $do$
BEGIN
  IF multimaster.node_xid_offset() <> 0 AND NOT EXISTS (
    SELECT FROM pg_class c
    WHERE c.oid IN ({{tables}}) AND c.oid >= 16384 AND c.relkind = 'r' AND c.relnamespace <> 'multimaster'::regnamespace
  ) THEN {{define_xid_offset(0)}} END IF;
END
$do$;

-- @define define_xid_offset(value)
-- PL/pgSQL. The offset is a constant in a function, so that reading it takes no lock and needs no snapshot.
EXECUTE format('CREATE OR REPLACE FUNCTION multimaster.node_xid_offset() RETURNS bigint '
  'STABLE PARALLEL SAFE COST 1 RETURN %L::bigint', {{value}});

-- @define client_snapshot
CASE WHEN {{is_client}} THEN multimaster.with_xid_offset(pg_current_snapshot_here()) ELSE pg_current_snapshot_here() END

-- @define xid_span
-- The distance between the offsets of two nodes.
(1::bigint << 47)

-- @define with_offset(id)
({{id}}::text::bigint + multimaster.xid_offset())

-- @define restore_alias(signature, result, code)
CREATE OR REPLACE FUNCTION pg_catalog.{{signature}} RETURNS {{result}} STRICT
  LANGUAGE internal AS '{{code}}';
