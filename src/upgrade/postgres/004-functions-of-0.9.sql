-- Drops the function of release 0.9.0 that has other parameters now.

-- @migrate

DROP FUNCTION IF EXISTS multimaster.written_objects(oid[]);
