import { forEachPaced } from '../../runtime/pace.ts';
import { addSetting, builtInEffects, Effect, HIDDEN_STATE } from '../../sql/session-effects.ts';
import { nameKey, UNKNOWN_CODE, withEffects, writeKey } from '../../sql/session-effects.ts';
import type { SchemaEffects, TextEffects } from '../../sql/session-effects.ts';
import { DependencyGraph } from './dependency-graph.ts';
import { SET_CONFIG, type Expression } from './expression.ts';
import { functionOf, isUserDefined, type Definitions, type FunctionDefinition } from './objects.ts';
import type { RelationDefinition } from './relations.ts';

/** The commands that fire event triggers. */
const SCHEMA_COMMANDS = ['create', 'alter', 'drop', 'grant', 'revoke', 'comment'];

/** The functions in known libraries that do affect a session or a server. */
const EXCEPTIONS: ReadonlyMap<string, number> = new Map([
  ['set_limit', Effect.state],
  ['isn_weak', HIDDEN_STATE],
  ['pg_stat_statements_reset', Effect.external],
]);

function effectsOfCompiled(routine: FunctionDefinition): number {
  const { name, isVolatile, isInKnownLibrary, returnsTrigger, isOnlyInternal } = routine;
  if (!isVolatile || returnsTrigger || isOnlyInternal) return 0;
  return isInKnownLibrary ? (EXCEPTIONS.get(name) ?? 0) : UNKNOWN_CODE;
}

function effectsOfBody(routine: FunctionDefinition): TextEffects {
  const { language, isCompiled, source } = routine;
  // The symbol of a built-in function begins with that function's name.
  const builtIn = language === 'internal' ? builtInEffects(source) : 0;
  if (isCompiled) return withEffects(effectsOfCompiled(routine) | builtIn);
  return routine.facts.effects ?? withEffects(UNKNOWN_CODE);
}

/** Returns the expressions that a change of a relation's rows evaluates. */
const onWriteOf = (relation: RelationDefinition): (Expression | undefined)[] => [
  ...[relation.onWrite, relation.rules, relation.partitionKey],
  ...[...relation.columns, ...relation.triggers].map(({ expression }) => expression),
];

/** Finds the names whose use can affect a session (sql/session-effects.ts), and the custom settings in the schema. */
export class SchemaEffectsCache {
  /** The relations that run code. Most tables do not, and their changes need no analysis. */
  readonly #withCode = new Set<number>();
  readonly #changed = new Set<number>();
  #found: SchemaEffects | undefined;
  /** Whether writing to some table has effects, which inheritance and foreign keys pass on to other tables. */
  #dependsOnAllTables = false;

  relationChanged(oid: number): void {
    this.#changed.add(oid);
  }

  invalidate(): void {
    this.#found = undefined;
  }

  async read(definitions: Definitions): Promise<SchemaEffects> {
    await forEachPaced(this.#changed, (oid) => {
      const relation = definitions.relations.get(oid);
      const hadCode = this.#withCode.delete(oid);
      if (relation !== undefined && runsCode(definitions, relation)) this.#withCode.add(oid);
      if (hadCode || this.#withCode.has(oid) || this.#dependsOnAllTables) this.invalidate();
    });
    this.#changed.clear();
    if (this.#found !== undefined) return this.#found;
    const graph = new UseGraph(definitions);
    await graph.addCode(this.#withCode);
    this.#found = await graph.resolve();
    this.#dependsOnAllTables = [...this.#found.byName.keys()].some((key) => key.endsWith(writeKey('')));
    if (!this.#dependsOnAllTables) return this.#found;
    await graph.addCascades();
    return (this.#found = await graph.resolve());
  }
}

function runsCode(definitions: Definitions, relation: RelationDefinition): boolean {
  const matters = (oid: number): boolean => {
    const own = definitions.functions.get(oid);
    return (own !== undefined && isUserDefined(own)) || builtInEffects(functionOf(definitions, oid)?.name ?? '') !== 0;
  };
  return (
    relation.kind === 'f' ||
    (relation.onRead ?? relation.rules) !== undefined ||
    relation.triggers.some((trigger) => matters(trigger.function)) ||
    onWriteOf(relation).some((one) => one !== undefined && (one.settings !== undefined || one.functions.some(matters)))
  );
}

/** A graph of names. A name has its own effects, and those of the names that it uses. */
class UseGraph {
  readonly #definitions: Definitions;
  readonly #graph = new DependencyGraph<string>();
  readonly #own = new Map<string, number>();
  readonly #settings = new Set<string>();
  readonly #unknownCode = new Map<string, string>();
  readonly #texts: (readonly [user: string, text: TextEffects])[] = [];

  constructor(definitions: Definitions) {
    this.#definitions = definitions;
  }

  async addCode(relations: Iterable<number>): Promise<void> {
    const { functions, types, implicitCalls } = this.#definitions;
    await forEachPaced([...functions.values()].filter(isUserDefined), (routine) => {
      const key = nameKey(routine.name);
      const effects = effectsOfBody(routine);
      if ((effects.effects & Effect.hidden) !== 0) this.#unknownCode.set(key, `function "${routine.name}"`);
      this.#addText(key, effects);
      for (const uses of [routine.body, routine.defaults, { functions: routine.support }]) this.#add(key, uses);
    });
    await forEachPaced(relations, (oid) => {
      const relation = this.#definitions.relations.get(oid)!;
      const key = nameKey(relation.name);
      this.#add(key, relation.onRead);
      if (relation.onRead?.locksRows === true) this.#addText(key, withEffects(Effect.explicitLock));
      if (relation.kind === 'f') this.#addText(writeKey(key), withEffects(Effect.external));
      const triggers = { functions: relation.triggers.map((trigger) => trigger.function) };
      const underlying = { relations: relation.onRead?.relations ?? [], writes: true };
      for (const uses of [...onWriteOf(relation), triggers, underlying]) this.#add(writeKey(key), uses);
    });
    const { operators, casts, support, eventTriggers } = implicitCalls;
    this.#add('', { functions: [...[...operators, ...casts].map((one) => one.function), ...support] });
    for (const type of types.values()) for (const uses of [type.default, type.checks]) this.#add('', uses);
    for (const command of SCHEMA_COMMANDS) this.#add(command, { functions: eventTriggers });
  }

  async addCascades(): Promise<void> {
    await forEachPaced(this.#definitions.relations.values(), ({ name, parents, foreignKeys }) => {
      const cascading = foreignKeys.filter(({ onUpdate, onDelete }) => /[cnd]/.test(onUpdate + onDelete));
      for (const parent of [...parents, ...cascading.map((key) => key.parent)])
        this.#graph.add(writeKey(this.#relationKey(parent)), writeKey(nameKey(name)));
    });
  }

  async resolve(): Promise<SchemaEffects> {
    if (this.#own.size > 0)
      await forEachPaced(this.#texts.splice(0), ([user, { words, writes }]) => {
        for (const word of writes ? [...words, ...words.map(writeKey)] : words) this.#graph.add(user, word);
      });
    const byName = new Map<string, number>();
    for (const effect of Object.values(Effect)) {
      const start = [...this.#own].flatMap(([key, effects]) => ((effects & effect) === 0 ? [] : key));
      for (const key of await this.#graph.reaching(start))
        // A client does not know of the locks that a trigger takes.
        if (effect !== Effect.explicitLock || !key.endsWith(writeKey('')))
          byName.set(key, (byName.get(key) ?? 0) | effect);
    }
    // Otherwise one cast with dynamic SQL, as in postgis_topology, would cost every statement a query of the state.
    for (const [key, effects] of byName)
      if ((effects & Effect.dynamic) !== 0 && key !== '') byName.set(key, effects | Effect.state);
    const unknownCode = await this.#graph.spread(this.#unknownCode);
    return { byName, unknownCode, settings: [...this.#settings].sort() };
  }

  #relationKey(oid: number): string {
    return nameKey(this.#definitions.relations.get(oid)?.name ?? 'pg_catalog');
  }

  #add(user: string, uses: Partial<Expression> | undefined): void {
    if (uses === undefined) return;
    const found = { ...withEffects(0), writes: uses.writes === true };
    for (const oid of uses.functions ?? []) {
      const name = functionOf(this.#definitions, oid)?.name ?? 'pg_temp';
      found.words.push(nameKey(name));
      found.effects |= oid === SET_CONFIG ? Effect.state : builtInEffects(name);
    }
    for (const oid of uses.relations ?? []) found.words.push(this.#relationKey(oid));
    for (const name of uses.settings ?? [])
      if (name === null) found.effects |= HIDDEN_STATE;
      else addSetting(found, name);
    this.#addText(user, found);
  }

  #addText(user: string, text: TextEffects): void {
    if (text.effects !== 0) this.#own.set(user, (this.#own.get(user) ?? 0) | text.effects);
    for (const name of text.settings) this.#settings.add(name);
    this.#texts.push([user, text]);
  }
}
