-- Drops the functions of release 0.10.0 that were removed, or have other parameters now.

-- @migrate

DROP FUNCTION IF EXISTS
  multimaster.call_or_run(name, text[], text),
  multimaster.claim_values(integer[], oid[]),
  multimaster.is_in_blocks(regclass),
  multimaster.refuse_releasing(name[]),
  multimaster.signal_quietly(integer, bigint);
