import { readName } from '../runtime/sql-text.ts';

// Recognizes SQL that stores a snapshot, or compares stored transaction IDs (docs/how-to/outbox.md).

/** The objects of a database that take part in that, by their unqualified names. */
export interface StoredXids {
  /** The tables with a column that stores transaction IDs, by its type or default. That alone is harmless. */
  readonly idTables: readonly string[];
  /** The names of those columns. */
  readonly idColumns: readonly string[];
  /** The tables in which only a column's name suggests that. They count in a statement that has such a name. */
  readonly guessedTables: readonly string[];
  /** The tables that store snapshots. */
  readonly snapshotTables: readonly string[];
  /** Those of them in which a default takes the snapshot, so that an INSERT need not call a function. */
  readonly defaultTables: readonly string[];
  /** The functions and views that store snapshots or compare IDs, also through others. */
  readonly functions: readonly string[];
  readonly views: readonly string[];
  /** The relations in which a change of each kind can fire one of those functions as a trigger. */
  readonly onInsert: readonly string[];
  readonly onUpdate: readonly string[];
  readonly onDelete: readonly string[];
}

export const NO_STORED_XIDS: StoredXids = {
  idTables: [],
  idColumns: [],
  guessedTables: [],
  snapshotTables: [],
  defaultTables: [],
  functions: [],
  views: [],
  onInsert: [],
  onUpdate: [],
  onDelete: [],
};

/** The values of the setting `session.stored_transaction_ids`. */
export const XID_POLICIES = ['allow', 'warn', 'refuse'] as const;
export type XidPolicy = (typeof XID_POLICIES)[number];

export const XID_RISK = 'Each node counts its own transaction IDs, so a reader that relies on their order skips rows.';

export const ID_COLUMN = /(?:^|_)(?:t?xid|tx_id|xact_id|transaction_id)$/;

export const CURRENT_ID_FUNCTIONS: readonly string[] = ['txid_current', 'pg_current_xact_id'].flatMap((name) => [
  name,
  `${name}_if_assigned`,
]);

export const SNAPSHOT_FUNCTIONS: readonly string[] = ['pg', 'txid'].flatMap((prefix) =>
  ['current_snapshot', 'snapshot_xmin', 'snapshot_xmax', 'snapshot_xip', 'visible_in_snapshot'].map(
    (name) => `${prefix}_${name}`,
  ),
);

const BOUND = String.raw`(?:pg_catalog \. )?(?:pg|txid)_snapshot_xm(?:in|ax)`;
const COLUMN = String.raw`[a-z_]\w* (?!\()`;
/** Matches a column that is compared with a snapshot, in tokens that are separated by spaces. */
const COMPARISON = new RegExp(
  String.raw` ${COLUMN}[<>] (?:= )?(?:\( select )?${BOUND}|${BOUND} \( \w+ \( \) \) [<>] (?:= )?${COLUMN}|` +
    String.raw`_visible_in_snapshot \( ${COLUMN}`,
);
const CURRENT = String.raw`(?:(?:pg_catalog \. )?(?:${CURRENT_ID_FUNCTIONS.join('|')})|${BOUND} \( \w+) \( \)`;
const SHORT_ID = String.raw`(?:\w+ \. )?(?:xmin|xmax|backend_xid|backend_xmin|transactionid)\b`;
const OPENING = String.raw`(?:\( |cast \( |select ){0,6}`;
const WIDENING = String.raw`(?: \)| (?:: :|as) (?:text|varchar|bigint|int8|numeric|xid8)\b){0,8}`;
const SIGN = '(?:=|< >|! =|[<>](?: =)?|is (?:not )?distinct from)';
/** Matches a comparison of a 32-bit ID with all 64 bits of a current one, which is right only in the first epoch. */
const IGNORES_EPOCH = new RegExp(
  String.raw` ${SHORT_ID}${WIDENING} ${SIGN} ${OPENING}${CURRENT}(?!${WIDENING} (?:[-%&#] |(?:: :|as) xid ))|` +
    String.raw` ${CURRENT}${WIDENING} ${SIGN} ${OPENING}${SHORT_ID}(?!${WIDENING} [+|])`,
);
/** These match the tokens after and before an operand of a comparison by order. It can have a cast, or begin a row. */
const ORDER_AFTER = /^(?:: : \w+ )*(?:, [\w. ]+ \) )?(?:(?:not )?between |<(?! >)|>)/;
const ORDER_BEFORE = /(?<![-<=>#@] )[<>](?: =)?(?: \w+ \.)?$/;
const BEFORE_RELATION = ['from', 'join', 'table', 'only'];

/** Splits a text into names and signs. The contents of strings count too, because they may be dynamic SQL. */
export const tokensOf = (sql: string): string[] =>
  (sql.match(/"(?:[^"]|"")+"|[a-z_\u0080-\uffff](?:[\w\u0080-\uffff]|\$\w)*|\S/gi) ?? []).map(readName);

export const ignoresEpoch = (tokens: readonly string[]): boolean => IGNORES_EPOCH.test(` ${tokens.join(' ')} `);

/** Returns the schema or name, and the name, of each relation that follows one of the key words. */
const relationsAfter = (tokens: readonly string[], words = BEFORE_RELATION): string[][] =>
  tokens.flatMap((token, at) => {
    const end = tokens[at + 2] === '.' ? at + 3 : at + 1;
    return words.includes(token) && end < tokens.length ? [[tokens[at + 1], tokens[end]]] : [];
  });

function idTablesOf(tokens: readonly string[], { idTables, guessedTables }: StoredXids): readonly string[] {
  const namesColumn = tokens.some((token, at) => ID_COLUMN.test(token) && tokens[at + 1] !== '(');
  return namesColumn ? [...idTables, ...guessedTables] : idTables;
}

/** Returns the table whose IDs a statement compares by order. */
function findIdComparison(tokens: readonly string[], known: StoredXids): string | undefined {
  const isNamed = (name: string): boolean => tokens.includes(name);
  const isOrdered = (token: string, at: number): boolean =>
    known.idColumns.includes(token) &&
    (ORDER_AFTER.test(tokens.slice(at + 1, at + 12).join(' ')) ||
      ORDER_BEFORE.test(tokens.slice(Math.max(at - 5, 0), at).join(' ')));
  return tokens.some(isOrdered) ? known.idTables.find(isNamed) : undefined;
}

/** Returns the relation whose trigger a statement or a function's body can fire. */
function findTrigger(tokens: readonly string[], { onInsert, onUpdate, onDelete }: StoredXids): string | undefined {
  if (onInsert.length + onUpdate.length + onDelete.length === 0) return undefined;
  const words = tokens.filter((token) => token !== 'only');
  const has = (word: string): boolean => words.includes(word);
  const targets = (word: string): string[] => relationsAfter(words, [word]).map(([, name]) => name);
  // ON CONFLICT and MERGE can update or delete the rows of the relation after INTO.
  const into = targets('into');
  const deleted = words.flatMap((word, at) =>
    word === 'delete' ? relationsAfter(words.slice(at + 1, at + 5), ['from']).map(([, name]) => name) : [],
  );
  return (
    [...(has('insert') ? into : []), ...(has('from') ? targets('copy') : [])].find((name) => onInsert.includes(name)) ??
    [...(has('update') ? into : []), ...targets('update')].find((name) => onUpdate.includes(name)) ??
    [...(has('delete') ? into : []), ...deleted].find((name) => onDelete.includes(name))
  );
}

/** Returns the object through which a statement or a function's body is affected, such as `table "outbox"`. */
export function findXidUse(tokens: readonly string[], known: StoredXids): string | undefined {
  const calls = new Set(tokens.filter((_, at) => tokens[at + 1] === '('));
  const routine = known.functions.find((name) => calls.has(name));
  if (routine !== undefined) return `function "${routine}"`;
  const read = relationsAfter(tokens);
  const view = read.find(([, name]) => known.views.includes(name));
  if (view !== undefined) return `view "${view[1]}"`;
  let table = relationsAfter(tokens, ['into']).find(([, name]) => known.defaultTables.includes(name))?.[1];
  if (SNAPSHOT_FUNCTIONS.some((name) => calls.has(name))) {
    const named = new Set(tokens);
    table ??= [...known.snapshotTables, ...idTablesOf(tokens, known)].find((name) => named.has(name));
    // The system column xmin is local, like the snapshot.
    if (!named.has('xmin') && COMPARISON.test(`${tokens.join(' ')} `))
      table ??= read.find(([first, name]) => /^(?!pg_)[^(]/.test(first) && !calls.has(name))?.[1];
  }
  table ??= findIdComparison(tokens, known);
  if (table !== undefined) return `table "${table}"`;
  const firing = findTrigger(tokens, known);
  return firing && `a trigger of relation "${firing}"`;
}

/** Whether a definition stores snapshots or compares IDs. `query` has the tokens of its parsed part. */
export function concernsXids(source: string, query: readonly string[], known: StoredXids): boolean {
  const tokens = [...tokensOf(source), ...query];
  return findXidUse(tokens, known) !== undefined || ignoresEpoch(tokens);
}

/** Lists the objects that an operator must know of. */
export const describeStoredXids = ({ snapshotTables, functions, views }: StoredXids): string[] => [
  ...snapshotTables.map((name) => `table ${name}`),
  ...functions.map((name) => `function ${name}`),
  ...views.map((name) => `view ${name}`),
];
