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
-- Builds the list of expressions by which the column `a` of pg_attribute is compared: its value and, if the text of its
-- type can be inexact, its binary form. Row types and ranges are compared by their text.
concat_ws(', ', quote_ident(a.attname), {{binary_forms(a.atttypid, quote_ident(a.attname), false)}})
