/** Rewrites a group of statements. The result is run one by one in a single transaction. */
type Shape = (group: readonly string[]) => string[];

const ALTER_TABLE = /^(alter\s+table\s+(?:only\s+)?[\w."]+)\s+((?:add|alter|drop)\b[^]*)/i;

const inDoBlock: Shape = (group) => [
  `DO $outer$ BEGIN\n${group.map((sql) => `EXECUTE $inner$${sql}$inner$;`).join('\n')}\nEND $outer$`,
];

/** Joins adjacent ALTER TABLE statements of one table. */
const merged: Shape = (group) => {
  const result: string[] = [];
  for (const sql of group) {
    const [table, action] = ALTER_TABLE.exec(sql)?.slice(1) ?? [''];
    const previous = ALTER_TABLE.exec(result.at(-1) ?? '')?.[1];
    if (table.toLowerCase() === previous?.toLowerCase()) result.push(`${result.pop()!}\n, ${action}`);
    else result.push(sql);
  }
  return result;
};

export const SHAPES = {
  'a DO block': inDoBlock,
  'a transaction': (group) => [...group],
  'merged statements': merged,
  'merged statements in a DO block': (group) => inDoBlock(merged(group)),
} satisfies Record<string, Shape>;

export type ShapeName = keyof typeof SHAPES;

/** Returns an INSERT for each table that has no row. Columns of other types get their defaults. */
export const FILLS = `
SELECT format('INSERT INTO %I.%I (%s) SELECT %s FROM generate_series(1, 3) g', n.nspname, c.relname,
  string_agg(quote_ident(a.attname), ', ' ORDER BY a.attnum),
  string_agg(format('(%s)::%s', CASE t.typcategory WHEN 'B' THEN 'g = 1' WHEN 'D' THEN 'date ''2000-01-01'' + g'
    ELSE 'g' END, format_type(a.atttypid, a.atttypmod)), ', ' ORDER BY a.attnum)) AS sql
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid
JOIN pg_type t ON t.oid = a.atttypid
WHERE c.oid >= 16384 AND c.relkind = 'r' AND c.relname = ANY ($1) AND pg_relation_size(c.oid) = 0 AND a.attnum > 0
  AND t.typcategory IN ('B', 'D', 'N', 'S') AND NOT a.atthasdef AND a.attidentity = ''
GROUP BY n.nspname, c.relname ORDER BY 1`;

export const wordsOf = (group: readonly string[]): string[] => [
  ...new Set(group.join(' ').toLowerCase().match(/\w+/g)),
];
