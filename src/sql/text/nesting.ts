import { Words } from './words.ts';

/** The levels of a pair of brackets or a CASE, and of a subquery. They follow the stack that the parser needs. */
const [BRACKETS, SUBQUERY] = [2, 4];

type Role = 'operator' | 'separator' | 'join' | 'set operation' | 'query' | 'open' | 'close' | 'case' | 'end' | 'last';

const withRole = (role: Role, tokens: readonly string[]) => tokens.map((token) => [token, role] as const);

/** AND and OR only separate, because the parse tree has one node for a whole series of them. */
const ROLES: ReadonlyMap<string, Role> = new Map([
  ...withRole('operator', '+ - * / < > = ~ ! @ # % ^ & | ` ? : not is isnull notnull collate at'.split(' ')),
  ...withRole('separator', [',', 'and', 'or', 'when', 'then', 'else']),
  ...withRole('join', ['join']),
  ...withRole('set operation', ['union', 'intersect', 'except']),
  ...withRole('query', ['select', 'values', 'with']),
  ...withRole('open', ['(', '[']),
  ...withRole('close', [')', ']']),
  ...withRole('case', ['case']),
  ...withRole('end', ['end']),
  ...withRole('last', [';']),
]);
const LONGEST_TOKEN = 'intersect'.length;

/** A series whose links each put all its parts one level deeper, such as the operators of `a + b + c`. */
class Series {
  links = 0;
  #deepestPart = 0;

  add(depth: number): void {
    this.#deepestPart = Math.max(this.#deepestPart, depth);
  }

  /** Returns the depth of the series, and begins the next one. */
  take(): number {
    const depth = this.links + this.#deepestPart;
    this.links = this.#deepestPart = 0;
    return depth;
  }
}

/** The text within one pair of brackets or one CASE. Each series consists of those in the line above it. */
class Group {
  readonly operators = new Series();
  readonly joins = new Series();
  readonly setOperations = new Series();
  readonly statements = new Series();
  readonly isCase: boolean;
  levels: number;

  constructor(levels: number, isCase = false) {
    this.levels = levels;
    this.isCase = isCase;
  }

  endExpression(): void {
    this.joins.add(this.operators.take());
  }

  endQuery(): void {
    this.endExpression();
    this.setOperations.add(this.joins.take());
  }

  endStatement(): void {
    this.endQuery();
    this.statements.add(this.setOperations.take());
  }

  /** Returns the depth of the whole group. */
  end(): number {
    this.endStatement();
    return this.levels + this.statements.take();
  }
}

/** Whether a text has more than `limit` levels of nesting, as docs/reference/limits.md counts them. Needs no stack. */
export function isDeeperThan(limit: number, text: Buffer): boolean {
  const outer: Group[] = [];
  let group = new Group(0);
  const close = (): void => {
    const depth = group.end();
    group = outer.pop() ?? group;
    group.operators.add(depth);
  };
  let operatorEnd = -1;
  for (const words = new Words(text, 0, text.length); words.next();) {
    const { kind, start, end } = words;
    if ((kind !== 'sign' && kind !== 'word') || end - start > LONGEST_TOKEN) continue;
    const token =
      kind === 'sign' ? String.fromCharCode(text[start]) : text.toString('latin1', start, end).toLowerCase();
    const role = ROLES.get(token);
    switch (role) {
      case 'operator':
        // Adjacent signs are one operator, such as || or ::, but + and - may each be another.
        if (start !== operatorEnd || token === '+' || token === '-') group.operators.links++;
        if (kind === 'sign') operatorEnd = end;
        break;
      case 'separator':
        group.endExpression();
        break;
      case 'join':
        group.endExpression();
        group.joins.links++;
        break;
      case 'set operation':
        group.endQuery();
        group.setOperations.links++;
        break;
      case 'last':
        group.endStatement();
        break;
      case 'query':
        if (outer.length > 0) group.levels = SUBQUERY;
        break;
      case 'open':
      case 'case':
        if (outer.push(group) * BRACKETS > limit) return true;
        group = new Group(BRACKETS, role === 'case');
        break;
      case 'end':
        if (group.isCase) close();
        break;
      case 'close':
        // CASE can also be the name of a column, which no END follows.
        while (group.isCase) close();
        close();
        break;
      case undefined:
    }
  }
  while (outer.length > 0) close();
  return group.end() > limit;
}
