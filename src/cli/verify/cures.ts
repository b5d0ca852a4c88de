import type { Difference } from './report.ts';

/**
 * What an operator should do about the differences. `verify` does not do it: a copy throws away what only one node
 * has, and that may be the only place of a write that somebody wants.
 */
export function curesFor(differences: readonly Difference[]): string[] {
  const of = (...kinds: Difference['kind'][]): Difference[] => differences.filter(({ kind }) => kinds.includes(kind));
  const where = (found: readonly Difference[]): string => listed(found.flatMap(({ nodes }) => Object.keys(nodes)));
  if (of('commit index').length > 0)
    return [
      'the nodes were compared at different entries of the log, so other differences may be none: ' +
        'pause the writes, wait until "pgmm status" shows all as members without lag, and verify again',
    ];
  const [prepared, slots, contents] = [of('prepared'), of('slot'), of('data', 'schema', 'order')];
  const cures = contents.length === 0 ? [] : copyCures(contents);
  if (prepared.length > 0)
    cures.push(
      `${where(prepared)}: a running proxy ends its prepared transactions by itself, and "pgmm status" says what ` +
        'they wait for, except those that a client has prepared itself, which wait for its COMMIT PREPARED and ' +
        'stand in pg_prepared_xacts of any proxy; never end one by hand whose name begins with "pgmm:"',
    );
  if (slots.length > 0) cures.push(`${where(slots)}: start the proxy, or see in its log why it does not read its slot`);
  return cures;
}

function copyCures(differences: readonly Difference[]): string[] {
  const all = [...new Set(differences.flatMap(({ nodes }) => Object.keys(nodes)))];
  const alike = (one: string): string[] =>
    all.filter((other) => differences.every(({ nodes }) => nodes[one] === nodes[other]));
  const majority = all.map(alike).find((group) => group.length > all.length / 2);
  const save = 'first save what only those nodes have and you want to keep, and write it through a proxy afterwards';
  if (majority === undefined)
    return [
      'no majority of the nodes agrees: choose the node N whose data count, and on each other one in turn run ' +
        '"pgmm reclone --from N --wait --config FILE"',
      save,
    ];
  const others = listed(all.filter((one) => !majority.includes(one)));
  const donor = /\d+/.exec(majority[0])?.[0] ?? 'N';
  return [`${listed(majority)} agree: on ${others} run "pgmm reclone --from ${donor} --wait --config FILE"`, save];
}

const listed = (names: readonly string[]): string => [...new Set(names)].join(', ');
