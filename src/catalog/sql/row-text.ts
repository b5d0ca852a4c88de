import { binaryForm } from './exact-values.ts';

const NAME = 'quote_ident(a.attname)';

/**
 * SQL: the text of `ROW(a, b)` with the columns of a relation by name, so that their order does not matter. Two nodes
 * have the same row if this expression has the same text there.
 */
export const comparedRow = (relation: string): string => `'ROW(' || coalesce((
    SELECT string_agg(concat_ws(', ', ${NAME}, ${binaryForm('a.atttypid', NAME)}), ', ' ORDER BY a.attname)
    FROM pg_attribute a WHERE a.attrelid = ${relation} AND a.attnum > 0 AND NOT a.attisdropped
  ), '') || ')'`;
