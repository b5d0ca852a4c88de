import { Words } from '../words.ts';

/** What a body in PL/pgSQL may run, whichever branches it takes. */
export interface Extract {
  /** An expression appears as a SELECT, and a cursor as a DECLARE. Dynamic SQL remains an EXECUTE. */
  readonly statements: readonly string[];
  /** The columns of NEW that a trigger assigns. Undefined if it may return any row. */
  readonly assigns: readonly string[] | undefined;
}

const QUERIES = ['select', 'with', 'values', 'table', 'insert', 'update', 'delete', 'merge', 'execute'];
/** PostgreSQL refuses a longer one. */
const LONGEST_OPERATOR = 63;
const LEVELS = ['debug', 'log', 'info', 'notice', 'warning', 'exception'];
/** The word that ends the head of a control structure. Other statements end with a semicolon. */
const HEAD_ENDS = new Map([
  ...['if', 'elsif', 'elseif', 'when'].map((word) => [word, 'then'] as const),
  ...['while', 'for', 'foreach'].map((word) => [word, 'loop'] as const),
  ['case', 'when'],
]);

/** What this function does not recognize it passes on as SQL, which the parser then refuses. */
export function extractSql(body: string): Extract {
  const words = wordsIn(body);
  const extractor = new Extractor();
  let isDeclaring = false;
  for (let at = 0; at < words.length;) {
    const word = words[at];
    // With use_variable, a name in a condition need not be the column.
    if (word === '<<' || (word === '#' && words[at + 2] !== 'use_variable')) at += 3;
    else if (['declare', 'begin', 'else', 'loop', 'exception'].includes(word) && !isAssignment(words, at)) {
      isDeclaring = word === 'declare';
      at++;
    } else {
      const end = find(words, [HEAD_ENDS.get(word) ?? ';'], at);
      if (isDeclaring) extractor.declaration(words.slice(at, end));
      else extractor.statement(words.slice(at, end));
      at = word === 'case' ? end : end + 1;
    }
  }
  return extractor;
}

/** Unquoted names are folded, and an operator is one word. */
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

/** The position of the first wanted word outside parentheses, or the end. */
function find(words: readonly string[], wanted: readonly string[], from = 0): number {
  for (let at = from, depth = 0; at < words.length; at++) {
    if (depth === 0 && wanted.includes(words[at])) return at;
    if (words[at] === '(' || words[at] === '[') depth++;
    else if (words[at] === ')' || words[at] === ']') depth--;
  }
  return words.length;
}

const after = (words: readonly string[], ...wanted: string[]): string[] => words.slice(find(words, wanted) + 1);
const isAssignment = (words: readonly string[], at: number): boolean => [':=', '=', '.', '['].includes(words[at + 1]);
const unquoted = (word: string): string => (word.startsWith('"') ? word.slice(1, -1).replaceAll('""', '"') : word);

class Extractor implements Extract {
  readonly statements: string[] = [];
  assigns: string[] | undefined = [];

  declaration(words: readonly string[]): void {
    if (words[1] === 'alias' || words[0] === 'new') this.#assign(words);
    if (words.slice(1, 4).includes('cursor')) this.#cursor(after(words, 'for', 'is'));
    else this.#expression(after(words, ':=', '=', 'default'));
  }

  statement(words: readonly string[]): void {
    const [first, ...rest] = words;
    if (isAssignment(words, 0)) {
      const target = words.slice(0, find(words, [':=', '=']));
      this.#assign(target);
      if (target.includes('(')) this.#expression(target);
      return this.#expression(words.slice(target.length + 1));
    }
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
      case 'for':
      case 'foreach':
        this.#assign(rest.slice(0, find(rest, ['in'])));
        return this.#loop(after(rest, first === 'for' ? 'in' : 'array'));
      case 'open':
        return find(rest, ['for']) < rest.length ? this.#cursor(after(rest, 'for')) : this.#expression(rest.slice(1));
      case 'raise':
        return this.#raise(LEVELS.includes(rest[0]) ? rest.slice(1) : rest);
      case 'return':
        if (!/^(?:new|old|null|coalesce\(new,old\))$/.test(rest.join(''))) this.assigns = undefined;
        return rest[0] === 'query'
          ? this.#sql(rest.slice(1))
          : this.#expression(rest.slice(rest[0] === 'next' ? 1 : 0));
      case 'perform':
      case 'assert':
        return this.#expression(rest);
      default:
        if (first === 'call') this.#assign(rest);
        return HEAD_ENDS.has(first) ? this.#expression(rest) : this.#sql(words);
    }
  }

  #loop(source: readonly string[]): void {
    if (QUERIES.includes(source[0])) return this.#sql(source);
    const separators = [find(source, ['..']), find(source, ['by'])];
    this.#expression(
      source.map((word, at) => (separators.includes(at) ? ',' : word)).slice(source[0] === 'reverse' ? 1 : 0),
    );
  }

  #raise(words: readonly string[]): void {
    this.#expression(words.slice(0, find(words, ['using'])));
    for (let at = find(words, ['using']) + 1; at < words.length; at = find(words, [','], at) + 1)
      this.#expression(words.slice(at + 2, find(words, [','], at)));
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
      if (unquoted(word) !== 'new') continue;
      if (targets[at + 1] === '.') this.assigns?.push(unquoted(targets.at(at + 2) ?? ''));
      else this.assigns = undefined;
    }
  }
}
