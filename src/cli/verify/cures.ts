import type { Difference } from './report.ts';
import { commandText } from '../../runtime/command-text.ts';

/**
 * What an operator should do about the differences. `verify` does not do it: a copy throws away what only one node
 * has, and that may be the only place of a write that somebody wants.
 */
export function curesFor(differences: readonly Difference[]): string[] {
  const of = (...kinds: Difference['kind'][]): Difference[] => differences.filter(({ kind }) => kinds.includes(kind));
  const where = (found: readonly Difference[]): string => listed(found.flatMap(({ nodes }) => Object.keys(nodes)));
  if (of('commit index').length > 0)
    return [
      'the nodes were compared at different log entries, so the other differences may be spurious: pause the ' +
        'writes, wait until "pgmm status" shows all as members without lag, and verify again',
    ];
  const [prepared, slots, contents] = [of('prepared'), of('slot'), of('data', 'schema', 'order')];
  const cures = contents.length === 0 ? [] : copyCures(contents);
  if (prepared.length > 0)
    cures.push(
      `${where(prepared)}: a running proxy finishes its prepared transactions, and "pgmm status" shows what they ` +
        'wait for; those that a client has prepared wait for its COMMIT PREPARED, and are listed in ' +
        'pg_prepared_xacts of any proxy; never finish one manually whose name begins with "pgmm:"',
    );
  if (slots.length > 0)
    cures.push(`${where(slots)}: start the proxy, or check in its log why it does not read its slot`);
  return cures;
}

function copyCures(differences: readonly Difference[]): string[] {
  const all = [...new Set(differences.flatMap(({ nodes }) => Object.keys(nodes)))];
  const alike = (one: string): string[] =>
    all.filter((other) => differences.every(({ nodes }) => nodes[one] === nodes[other]));
  const majority = all.map(alike).find((group) => group.length > all.length / 2);
  const save = 'first save any data that only those nodes have, and write it through a proxy afterwards';
  if (majority === undefined)
    return [
      'no majority of the nodes agrees: choose the node N with the correct data, and on each other node in turn ' +
        `run "${commandText('reclone --from N --wait')}"`,
      save,
    ];
  const others = listed(all.filter((one) => !majority.includes(one)));
  const donor = /\d+/.exec(majority[0])?.[0] ?? 'N';
  return [`${listed(majority)} agree: on ${others} run "${commandText(`reclone --from ${donor} --wait`)}"`, save];
}

const listed = (names: readonly string[]): string => [...new Set(names)].join(', ');
