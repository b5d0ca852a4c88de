import { findWord, splitBody } from '../text/plpgsql.ts';
import { Words } from '../text/words.ts';
import { unquote } from '../../runtime/sql-text.ts';

/** The SQL that a PL/pgSQL body may run, collected from all of its branches. */
export interface ExtractedSql {
  /** The statements. An expression is wrapped in SELECT, and a cursor's query in DECLARE. EXECUTE is kept as it is. */
  readonly statements: readonly string[];
  /** The columns of NEW or OLD that a trigger function assigns. Undefined if it may replace a whole row. */
  readonly assigns: readonly string[] | undefined;
  /** The names that the body may assign, or may declare and thereby hide. */
  readonly changed: ReadonlySet<string>;
  readonly returnsOld: boolean;
}

const QUERIES = ['select', 'with', 'values', 'table', 'insert', 'update', 'delete', 'merge', 'execute'];
/** The maximum length of an operator name in PostgreSQL. */
const LONGEST_OPERATOR = 63;
const LEVELS = ['debug', 'log', 'info', 'notice', 'warning', 'exception'];

/** Extracts the SQL from a PL/pgSQL body. Unrecognized syntax is passed on as SQL, so that the parser rejects it. */
export function extractSql(body: string): ExtractedSql {
  const words = wordsIn(body);
  const extractor = new Extractor();
  for (const { type, from, to } of splitBody(words)) {
    const part = words.slice(from, to);
    if (type === 'declaration') extractor.declaration(part);
    else if (type === 'label') extractor.label(part);
    else if (type === 'assignment') extractor.assignment(part);
    else if (type === 'control') extractor.control(part);
    else if (type === 'statement') extractor.statement(part);
    // Under `#variable_conflict use_variable`, a name that looks like a column may be a variable. Emit the option as
    // SQL, so that parsing fails and the routine gets the scope of the whole database.
    else if (type === 'option' && part[2] === 'use_variable') extractor.statement(part);
  }
  return extractor;
}

/** Tokenizes a body. Unquoted names are folded to lower case, and the characters of an operator are joined. */
function wordsIn(body: string): string[] {
  const bytes = Buffer.from(body);
  const words = new Words(bytes, 0, bytes.length);
  const found: string[] = [];
  for (let end = -1; words.next(); end = words.end) {
    const word = bytes.toString('utf8', words.start, words.end);
    const glued = words.start === end ? found[found.length - 1] + word : '';
    if (
      glued.length <= LONGEST_OPERATOR &&
      /^(?!:?=[-+])[-+*/<>=~!@#%^&|`?:]+$|^\.(?:\.|\d+)$|^[\d.]+e[-+]\d*$/i.test(glued)
    )
      found[found.length - 1] = glued;
    else if (words.kind === 'number') found.push(...word.split(/(\.\.)/).filter((part) => part !== ''));
    else found.push(words.kind === 'word' ? word.replaceAll(/[A-Z]+/g, (letters) => letters.toLowerCase()) : word);
  }
  return found;
}

const after = (words: readonly string[], ...wanted: string[]): string[] => words.slice(findWord(words, wanted) + 1);

class Extractor implements ExtractedSql {
  readonly statements: string[] = [];
  assigns: string[] | undefined = [];
  readonly changed = new Set(['found', 'sqlstate', 'sqlerrm']);
  returnsOld = false;

  label(words: readonly string[]): void {
    this.#assign(words);
  }

  declaration(words: readonly string[]): void {
    const isCursor = words.slice(1, 4).includes('cursor');
    this.#assign(words[1] === 'alias' ? words : words.slice(0, isCursor ? findWord(words, ['for', 'is']) : 1));
    if (isCursor) this.#cursor(after(words, 'for', 'is'));
    else this.#expression(after(words, ':=', '=', 'default'));
  }

  assignment(words: readonly string[]): void {
    const target = words.slice(0, findWord(words, [':=', '=']));
    this.#assign(target);
    if (target.includes('(')) this.#expression(target);
    this.#expression(words.slice(target.length + 1));
  }

  control([first, ...rest]: readonly string[]): void {
    if (first !== 'for' && first !== 'foreach') return this.#expression(rest);
    this.#assign(rest.slice(0, findWord(rest, ['in'])));
    this.#loop(after(rest, first === 'for' ? 'in' : 'array'));
  }

  statement(words: readonly string[]): void {
    const [first, ...rest] = words;
    switch (first) {
      case 'end':
      case 'null':
      case 'close':
        return;
      case 'get':
      case 'fetch':
      case 'move':
        return words.includes('(') ? this.#sql(words) : this.#assign(rest);
      case 'exit':
      case 'continue':
        return this.#expression(after(rest, 'when'));
      case 'open':
        return findWord(rest, ['for']) < rest.length
          ? this.#cursor(after(rest, 'for'))
          : this.#expression(rest.slice(1));
      case 'raise':
        return this.#raise(LEVELS.includes(rest[0]) ? rest.slice(1) : rest);
      case 'return':
        this.returnsOld ||= rest[0] === 'old';
        if (!/^(?:new|old|null|coalesce\(new,old\))$/.test(rest.join(''))) this.assigns = undefined;
        return rest[0] === 'query'
          ? this.#sql(rest.slice(1))
          : this.#expression(rest.slice(rest[0] === 'next' ? 1 : 0));
      case 'perform':
      case 'assert':
        return this.#expression(rest);
      default:
        if (first === 'call') this.#assign(rest);
        return this.#sql(words);
    }
  }

  #loop(source: readonly string[]): void {
    if (QUERIES.includes(source[0])) return this.#sql(source);
    const separators = [findWord(source, ['..']), findWord(source, ['by'])];
    this.#expression(
      source.map((word, at) => (separators.includes(at) ? ',' : word)).slice(source[0] === 'reverse' ? 1 : 0),
    );
  }

  #raise(words: readonly string[]): void {
    this.#expression(words.slice(0, findWord(words, ['using'])));
    for (let at = findWord(words, ['using']) + 1; at < words.length; at = findWord(words, [','], at) + 1)
      this.#expression(words.slice(at + 2, findWord(words, [','], at)));
  }

  #cursor(query: readonly string[]): void {
    this.statements.push(`DECLARE c CURSOR FOR ${query.join(' ')}`);
  }

  #expression(words: readonly string[]): void {
    if (words.length > 1) this.statements.push(`SELECT ${words.join(' ')}`);
  }

  #sql(words: readonly string[]): void {
    const into = words.findIndex((word, at) => word === 'into' && !['insert', 'merge'].includes(words[at - 1]));
    let end = into + (words[into + 1] === 'strict' ? 3 : 2);
    while (words[end] === '.' || words[end] === ',') end += 2;
    if (into >= 0) this.#assign(words.slice(into, end));
    this.statements.push((into < 0 ? words : [...words.slice(0, into), ...words.slice(end)]).join(' '));
  }

  #assign(targets: readonly string[]): void {
    for (const [at, word] of targets.entries()) {
      const name = unquote(word);
      this.changed.add(name);
      if (name !== 'new' && name !== 'old') continue;
      if (targets[at + 1] === '.') this.assigns?.push(unquote(targets.at(at + 2) ?? ''));
      else this.assigns = undefined;
    }
  }
}
