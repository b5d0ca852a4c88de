/** The facts that the model keeps of a stored expression or query (pg_node_tree), whose text can be very long. */
export interface Expression {
  /** The OIDs of all called functions, including aggregates and the functions of operators. */
  readonly functions: readonly number[];
  /** The functions in plain calls and casts, except nextval() with a constant argument. */
  readonly calls: readonly number[];
  readonly operators: readonly number[];
  readonly relations: readonly number[];
  /** The numbers of the columns that are read. 0 is a whole-row reference. */
  readonly columns: readonly number[];
  /** Whether there is a locking clause. The locks of foreign key checks do not count. */
  readonly locksRows: boolean;
  readonly writes: boolean;
  /** Whether the expression chooses among values, as CASE, COALESCE and GREATEST do. */
  readonly isConditional: boolean;
  /** If nextval() is called: the constants that may name its sequence. */
  readonly sequences?: readonly (number | string)[];
  /** The settings that are read or assigned, if any. Null is an assigned setting whose name is computed. */
  readonly settings?: readonly (string | null)[];
}

export const NEXTVAL = 1574;
export const SET_CONFIG = 2078;

/** Matches a call of nextval() with a regclass constant (OID 2205). pg_depend has the sequence of such a call. */
const KNOWN_NEXTVAL = new RegExp(String.raw`:funcid ${NEXTVAL} [^{]*\{CONST :consttype 2205 `, 'g');

const NONE: readonly number[] = [];

function numbersIn(tree: string, field: RegExp): readonly number[] {
  const numbers = new Set(Array.from(tree.matchAll(field), (match) => Number(match[1])));
  return numbers.size === 0 ? NONE : [...numbers];
}

/** Matches a constant of type regclass or text, whose bytes are listed in the server's byte order. */
const NAME_CONSTANT = /\{CONST :consttype (2205|25) [^{}]*:constvalue \d{1,3} \[ ([-\d ]+) \]/g;

const sequencesIn = (tree: string): (number | string)[] =>
  Array.from(tree.matchAll(NAME_CONSTANT), ([, type, listed]) => {
    const bytes = Buffer.from(listed.split(' ').map(Number));
    if (type === '25') return bytes.toString('utf8', 4);
    return bytes.readUInt32LE() || bytes.readUInt32BE(bytes.length - 4);
  });

/** Matches a call of current_setting() or set_config(), and its first argument if that is a constant. */
const SETTING_CALL = /:funcid (2077|3294|2078) [^{]*(?:\{CONST :consttype 25 [^{}]*:constvalue \d+ \[ ([-\d ]+) \])?/g;

const settingsIn = (tree: string): (string | null)[] =>
  [...tree.matchAll(SETTING_CALL)].flatMap((match) => {
    const bytes = match.at(2)?.split(' ').map(Number);
    if (bytes !== undefined) return Buffer.from(bytes).toString('utf8', 4);
    return Number(match[1]) === SET_CONFIG ? null : [];
  });

/** Searches the text of stored trees. Deparsing them instead would lock their tables. */
export function readExpression(tree: string | null): Expression | undefined {
  if (tree === null || tree === '') return undefined;
  const settings = settingsIn(tree);
  return {
    functions: numbersIn(tree, /:(?:funcid|opfuncid|aggfnoid|winfnoid) ([1-9]\d*)/g),
    calls: numbersIn(tree.replace(KNOWN_NEXTVAL, ''), /:funcid ([1-9]\d*)/g),
    operators: numbersIn(tree, /:opno ([1-9]\d*)/g),
    relations: numbersIn(tree, /:relid ([1-9]\d*)/g),
    columns: numbersIn(tree, /:varattno (\d+)/g),
    locksRows: tree.includes(':rowMarks ('),
    writes: /:resultRelation [1-9]/.test(tree),
    isConditional: /\{(?:CASE|COALESCE|MINMAX)/.test(tree),
    ...(tree.includes(`:funcid ${NEXTVAL} `) && { sequences: sequencesIn(tree) }),
    ...(settings.length > 0 && { settings }),
  };
}

/** Matches lower() or upper(), which have the OIDs 870 and 871, of a column or of its binary-compatible cast. */
const CASE_OF_COLUMN = /^\{FUNCEXPR :funcid 87[01] [^{]*(?:\{RELABELTYPE :arg )?\{VAR :varno 1 :varattno (\d+) [^{]*$/;

/** For each expression in a stored list, returns the number of the column whose lower() or upper() it is, or else 0. */
export function caselessColumnsIn(trees: string): number[] {
  const columns: number[] = [];
  let [depth, start] = [0, 0];
  for (const { 0: token, index } of trees.matchAll(/\\.|[{}]/g)) {
    if (token === '{' && depth++ === 0) start = index;
    if (token === '}' && --depth === 0) columns.push(Number(CASE_OF_COLUMN.exec(trees.slice(start, index))?.[1] ?? 0));
  }
  return columns;
}

/** A row as its query returns it, in which the fields `Trees` are still text. */
export type WithTrees<Row, Trees extends keyof Row> = Omit<Row, Trees> & Readonly<Record<Trees, string | null>>;
