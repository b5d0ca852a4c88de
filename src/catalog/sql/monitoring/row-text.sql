-- The text by which `pgmm verify` and the background comparison compare a row.

-- @export compared_row(relation)
-- The text of `ROW(a, b)` with the columns of a relation by name, so that their order does not matter. Two nodes
-- have the same row if this expression has the same text there.
'ROW(' || coalesce((
  SELECT string_agg(concat_ws(', ', quote_ident(a.attname), {{binary_form(a.atttypid, quote_ident(a.attname))}}), ', '
    ORDER BY a.attname)
  FROM pg_attribute a WHERE a.attrelid = {{relation}} AND a.attnum > 0 AND NOT a.attisdropped
), '') || ')'
