import type { Operation } from './operations.ts';

/** The operation IDs that are stored on one node, by kind of operation. */
export type Marks = Readonly<Record<Operation['kind'], readonly number[]>>;

/** Lists the contradictions between a node's data and the answers that clients received. */
export function contradictions(operations: readonly Operation[], marks: Marks): string[] {
  const found: string[] = [];
  const known = new Set(operations.map(({ id }) => id));
  const stored = { transfer: new Set<number>(), append: new Set<number>(), insert: new Set<number>() };
  for (const kind of ['transfer', 'append', 'insert'] as const) {
    for (const id of marks[kind]) {
      if (stored[kind].has(id)) found.push(`${kind} ${id} is there twice`);
      if (!known.has(id)) found.push(`${kind} ${id} is there and was never asked for`);
      stored[kind].add(id);
    }
  }
  for (const { id, kind, node, answer, error } of operations) {
    const isThere = stored[kind].has(id);
    if (answer === 'committed' && !isThere) found.push(`${kind} ${id} of node ${node} was acknowledged and is lost`);
    if (answer === 'failed' && isThere)
      found.push(`${kind} ${id} of node ${node} was reported as failed (${error ?? ''}) and is there`);
  }
  return found;
}
