-- Converts rows to text, so that `pgmm verify` and the background comparison can compare them between nodes.

-- @export compared_row(relation)
-- Builds the expression `ROW(a, b, ...)` from the columns of a relation. The columns are sorted by name, so their
-- physical order does not matter. A row is equal on two nodes if the value of that expression has the same text on
-- both.
'ROW(' || coalesce((
  SELECT string_agg({{compared_column}}, ', ' ORDER BY a.attname)
  FROM pg_attribute a WHERE a.attrelid = {{relation}} AND a.attnum > 0 AND NOT a.attisdropped
), '') || ')'

-- @export compared_column
-- Builds the list of expressions by which the column `a` of pg_attribute is compared: its value and, if the text of an
-- extension's type can be inexact, its binary form.
concat_ws(', ', {{compared_value}}, {{binary_forms(a.atttypid, quote_ident(a.attname), {{compares_exactly}})}})

-- @export compared_value
format(CASE WHEN {{compares_exactly}} AND {{is_lossy(a.atttypid)}} THEN 'multimaster.exact_text(%I)' ELSE '%I' END,
  a.attname)

-- @export compare_exactly
-- A statement after which the session compares the exact text of lossy types, and the binary forms within row types and
-- ranges. Either all nodes of a comparison run it or none, because a proxy before SINCE_0_11 does neither.
SET multimaster.exact_comparison = on

-- @define compares_exactly
coalesce(current_setting('multimaster.exact_comparison', true) = 'on', false)
