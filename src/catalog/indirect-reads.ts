import { forEachPaced } from '../runtime/pace.ts';
import { hasOneSpelling } from '../sql/hash-name.ts';
import type { SideEffects } from '../sql/side-effects.ts';
import type { Definitions } from './model/objects.ts';

/** The symbols of tablefunc, whose functions run a query that they get as text. */
const RUNS_QUERY = /^(?:crosstab|connectby)/;

/** Finds the names that allow the fast path, but through which a statement reads a table that it does not name. */
export async function findIndirectReads({ relations, functions }: Definitions): Promise<SideEffects['indirect']> {
  const [always, inWrites] = [new Set<string>(), new Set<string>()];
  for (const { name, language, isInKnownLibrary, source } of functions.values())
    if (language === 'c' && (!isInKnownLibrary || RUNS_QUERY.test(source))) always.add(name);
  const add = (names: Set<string>, oid: number): void => {
    const relation = relations.get(oid);
    if (relation !== undefined) names.add(relation.name);
  };
  await forEachPaced(relations, ([oid, { parents, foreignKeys }]) => {
    for (const parent of parents) add(always, parent);
    for (const { parent } of foreignKeys) add(inWrites, parent);
    // A partition has the foreign keys of its parent, at either end.
    if (parents.length > 0 || foreignKeys.length > 0) add(inWrites, oid);
  });
  const found = { always: [...always], inWrites: [...inWrites] };
  return found.always.every(hasOneSpelling) && found.inWrites.every(hasOneSpelling) ? found : undefined;
}
