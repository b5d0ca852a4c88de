import { descendants, stringsOf } from './tree.ts';

/** A name by which a parse tree may call a function. PostgreSQL accepts the field `t.f` for `f(t)`. */
export type Call = readonly [by: 'function' | 'operator' | 'field', name: string];

export function callsIn(tree: object): Call[] {
  const operators = [
    ...descendants(tree, 'A_Expr').map(({ name }) => stringsOf(name).at(-1) ?? '='),
    ...descendants(tree, 'SubLink').map(({ operName }) => stringsOf(operName).at(-1) ?? '='),
  ].flatMap((name) => (name.includes('BETWEEN') ? ['<', '<=', '>', '>='] : name));
  const fields = [
    ...descendants(tree, 'ColumnRef').flatMap(({ fields }) => stringsOf(fields).slice(1)),
    ...descendants(tree, 'A_Indirection').flatMap(({ indirection }) => stringsOf(indirection)),
  ];
  return [
    ...descendants(tree, 'FuncCall').map(({ funcname }): Call => ['function', stringsOf(funcname).at(-1) ?? '']),
    ...new Set(operators).values().map((name): Call => ['operator', name]),
    ...new Set(fields).values().map((name): Call => ['field', name]),
  ];
}
