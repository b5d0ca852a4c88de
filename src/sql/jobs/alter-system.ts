import type { AlterSystemStmt, Node } from '@pgsql/types';
import { unwrap } from '../text/tree.ts';
import type { JobStatement } from './jobs.ts';

function textOf(argument: Node): string {
  const { sval, fval, ival } = unwrap(argument, 'A_Const') ?? {};
  return sval === undefined ? (fval?.fval ?? String(ival?.ival ?? 0)) : (sval.sval ?? '');
}

export function alterSystemJob({ setstmt: { kind, name = '', args = [] } = {} }: AlterSystemStmt): JobStatement {
  const job = { action: 'alter-system', tag: 'ALTER SYSTEM', inBlocks: false } as const;
  if (kind === 'VAR_RESET_ALL') return job;
  const values = kind === 'VAR_SET_VALUE' ? args.map(textOf) : null;
  return { ...job, setting: { name: name.replaceAll(/[A-Z]/g, (letter) => letter.toLowerCase()), values } };
}
