import { forEachPaced } from '../../runtime/pace.ts';
import { hasOneSpelling, mayRespellName } from '../../sql/hash-name.ts';
import { DependencyGraph } from './dependency-graph.ts';
import type { Expression } from './expression.ts';
import { functionOf, isUserDefined, type Definitions, type FunctionDefinition } from './objects.ts';
import type { RelationDefinition } from './relations.ts';

/** A user-defined function, or a relation that runs a query or policy when it is read. */
export interface Caller {
  readonly name: string;
  /** Undefined for a relation. */
  readonly routine: FunctionDefinition | undefined;
  /** The names of the functions in its parsed expressions, and the words of its source. */
  readonly words: readonly string[];
  readonly locksRows: boolean;
}

/** Stands for all names that have several spellings. No name is empty. */
const RESPELLED = '';

/** Keeps a relation apart from the functions of the same name. */
const relationKey = (name: string): string => `\0${name}`;

/** Which functions and views use which others. An object counts as used by a source that contains its name. */
export class NameGraph {
  readonly callers: Caller[] = [];
  readonly #graph = new DependencyGraph<string>();

  /** `relations` must include the views and the tables with policies. */
  static async of(definitions: Definitions, relations: readonly RelationDefinition[]): Promise<NameGraph> {
    const found = new NameGraph();
    const routines = [...definitions.functions.values()].filter(isUserDefined);
    const read = relations.filter(({ kind, onRead }) => kind !== 'm' && onRead !== undefined);
    const keys = new Set([...routines.map(({ name }) => name), ...read.map(({ name }) => relationKey(name))]);
    const use = (user: string, used: readonly string[]): void => {
      for (const key of used) if (keys.has(key)) found.#graph.add(user, key);
    };
    const add = (name: string, routine: Caller['routine'], trees: readonly (Expression | undefined)[]): void => {
      const key = routine === undefined ? relationKey(name) : name;
      const parsed = trees.filter((tree) => tree !== undefined);
      const called = [...parsed.flatMap(({ functions }) => functions), ...(routine?.support ?? [])].flatMap(
        (oid) => functionOf(definitions, oid)?.name ?? [],
      );
      const scanned = parsed.flatMap((tree) => tree.relations.flatMap((oid) => definitions.relations.get(oid) ?? []));
      const { source = '', facts } = routine?.isCompiled === false ? routine : {};
      const words = facts?.words ?? [];
      // Each text between two quotation marks may be a name.
      const named = source.includes('"') ? [...words, ...source.split('"')] : words;
      use(key, [...called, ...named, ...named.map(relationKey), ...scanned.map((one) => relationKey(one.name))]);
      if (mayRespellName(source)) found.#graph.add(key, RESPELLED);
      if (!hasOneSpelling(name) || name.includes('"')) found.#graph.add(RESPELLED, key);
      found.callers.push({
        name,
        routine,
        words: [...called, ...words],
        locksRows: parsed.some((one) => one.locksRows),
      });
    };
    await forEachPaced(read, ({ name, onRead }) => add(name, undefined, [onRead]));
    await forEachPaced(routines, (routine) => add(routine.name, routine, [routine.body, routine.defaults]));
    return found;
  }

  /** Returns the names of the matching objects, and of their direct and indirect users. */
  async reaching(matches: (caller: Caller) => boolean): Promise<Record<'functions' | 'relations', Set<string>>> {
    const start: string[] = [];
    await forEachPaced(this.callers, (caller) => {
      if (matches(caller)) start.push(caller.routine === undefined ? relationKey(caller.name) : caller.name);
    });
    const found = { functions: new Set<string>(), relations: new Set<string>() };
    for (const key of await this.#graph.reaching(start))
      if (key.startsWith(relationKey(''))) found.relations.add(key.slice(1));
      else if (key !== RESPELLED) found.functions.add(key);
    return found;
  }
}
