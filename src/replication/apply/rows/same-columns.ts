import { PgError } from '../../../runtime/errors.ts';
import type { Relation } from '../../pgoutput/messages.ts';
import type { TableInfo } from './table-info.ts';

/**
 * Throws unless the origin's relation has the columns of the local table. A column that was not sent would silently get
 * its default. Generated columns may be absent, because this server computes them.
 */
export function requireSameColumns(relation: Relation, { columns }: TableInfo): void {
  const sent = new Set(relation.columns.map(({ name }) => name));
  for (const name of sent) if (!columns.has(name)) throw differs(relation, name, 'does not exist on this node');
  for (const { name, generated } of columns.values())
    if (!generated && !sent.has(name)) throw differs(relation, name, 'is missing from the replicated rows');
}

function differs({ schema, name }: Relation, column: string, how: string): PgError {
  return new PgError('42703', `column "${column}" of relation "${name}" ${how}`, {
    hint: 'Run "pgmm verify", which shows the definitions that differ between the nodes.',
    fields: { s: schema, t: name, c: column },
  });
}
