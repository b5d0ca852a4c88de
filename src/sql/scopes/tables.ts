import { Multimap } from '../../runtime/multimap.ts';
import { caselessName } from './schema.ts';
import type { Column, ForeignKey, Key, LockSchemaChanges, Relation, Trigger } from './schema.ts';

/** A relation with all keys and triggers that apply to its rows, including those of its parent and child tables. */
export interface Table {
  readonly relation: Relation;
  readonly root: Relation;
  /** True if another schema has a relation with the same name as `root`, the top of the inheritance tree. */
  readonly hasNamesake: boolean;
  readonly lineage: readonly Relation[];
  readonly columns: ReadonlyMap<string, Column>;
  readonly keys: readonly Key[];
  /** The column behind each `caselessName` in the keys. */
  readonly caseless: ReadonlyMap<string, string>;
  readonly foreignKeys: readonly ForeignKey[];
  readonly referencedBy: readonly Reference[];
  readonly triggers: readonly Trigger[];
}

type Reference = ForeignKey & { readonly child: number };

export function grouped<Item, Name>(items: readonly Item[], nameOf: (item: Item) => Name): Map<Name, Item[]> {
  const groups = new Map<Name, Item[]>();
  for (const item of items) {
    const group = groups.get(nameOf(item));
    if (group === undefined) groups.set(nameOf(item), [item]);
    else group.push(item);
  }
  return groups;
}

function reachable(start: Relation, next: (relation: Relation) => readonly Relation[]): Relation[] {
  const found = new Set([start]);
  for (const relation of found) for (const other of next(relation)) found.add(other);
  return [...found];
}

/** The identity column of a partition has no sequence of its own. */
function withIdentityOf(root: Relation, column: Column): Column {
  if (column.defaultUses?.sequences?.length !== 0) return column;
  return { ...column, defaultUses: root.columns.find(({ name }) => name === column.name)?.defaultUses };
}

/** Finds the tables of a database by name or OID. */
export class Tables {
  readonly #byOid = new Map<number, Relation>();
  readonly #byName = new Multimap<string, Relation>();
  readonly #children = new Multimap<number, Relation>();
  readonly #referencing = new Multimap<number, Relation>();
  readonly #bySequence = new Multimap<number | string, Relation>();
  readonly #transitionTables = new Multimap<string, Relation>();
  readonly #unrepeatable = new Set<Relation>();
  readonly #tables = new Map<Relation, Table>();

  update(relations: LockSchemaChanges['relations']): void {
    for (const [oid, now] of relations) {
      const before = this.#byOid.get(oid);
      if (before !== undefined) this.#index('delete', before);
      this.#byOid.delete(oid);
      if (now === null) continue;
      this.#byOid.set(oid, now);
      this.#index('add', now);
    }
    this.#tables.clear();
  }

  #index(action: 'add' | 'delete', relation: Relation): void {
    this.#byName[action](relation.name, relation);
    const uses = [relation.readUses, relation.writeUses, ...relation.columns.map(({ defaultUses }) => defaultUses)];
    if (uses.some((one) => one?.isUnrepeatable)) this.#unrepeatable[action](relation);
    for (const sequence of new Set(relation.columns.flatMap(({ defaultUses }) => defaultUses?.sequences ?? [])))
      this.#bySequence[action](sequence, relation);
    for (const parent of relation.parents) this.#children[action](parent, relation);
    for (const { parent } of relation.foreignKeys) this.#referencing[action](parent, relation);
    for (const { transitionTables } of relation.triggers)
      for (const name of transitionTables) this.#transitionTables[action](name, relation);
  }

  /** Returns all tables that a name may refer to. `schema` is empty for an unqualified name. */
  named(schema: string, name: string): Table[] {
    const relations = this.#byName.get(name);
    return relations.filter((one) => schema === '' || one.schema === schema).map((one) => this.#table(one));
  }

  /** Returns the table with this OID, or undefined for system relations and the proxy's own relations. */
  get(oid: number): Table | undefined {
    const relation = this.#byOid.get(oid);
    return relation && this.#table(relation);
  }

  /** Returns the relations with a column that takes its default from a sequence. */
  usersOf(sequence: number): Relation[] {
    return this.#bySequence.get(sequence);
  }

  get relations(): Iterable<Relation> {
    return this.#byOid.values();
  }

  /** Whether some view, default, policy or constraint must not be evaluated twice for one statement. */
  get hasUnrepeatable(): boolean {
    return this.#unrepeatable.size > 0;
  }

  isTransitionTable(name: string): boolean {
    return this.#transitionTables.count(name) > 0;
  }

  #referencesTo(oid: number): Reference[] {
    return this.#referencing
      .get(oid)
      .flatMap((child) =>
        child.foreignKeys.filter(({ parent }) => parent === oid).map((key) => ({ ...key, child: child.oid })),
      );
  }

  #table(relation: Relation): Table {
    const known = this.#tables.get(relation);
    if (known !== undefined) return known;
    const up = ({ parents }: Relation): Relation[] => parents.flatMap((oid) => this.#byOid.get(oid) ?? []);
    const down = ({ oid }: Relation): Relation[] => this.#children.get(oid);
    const family = reachable(relation, (one) => [...up(one), ...down(one)]);
    const roots = family.filter((one) => up(one).length === 0);
    // Multiple inheritance can give several roots. Choose by name, because OIDs differ between nodes. There may be no
    // root while a change that swaps parent and child has arrived only in part.
    const root = (roots.length > 0 ? roots : family).reduce((one, other) =>
      `${one.name}.${one.schema}` < `${other.name}.${other.schema}` ? one : other,
    );
    const lineage = [...reachable(relation, up), ...reachable(relation, down).slice(1)];
    const spansTree = (owner: Relation): boolean =>
      owner === root && (root === relation || root.kind === 'partitioned');
    const columns = new Map(relation.columns.map((column) => [column.name, withIdentityOf(root, column)]));
    const inKeys = new Set(lineage.flatMap(({ keys }) => keys.flatMap((key) => key.columns)));
    const caseless = [...columns.keys()]
      .map((name) => [caselessName(name), name] as const)
      .filter(([name]) => inKeys.has(name) && !columns.has(name));
    const table: Table = {
      relation,
      root,
      hasNamesake: this.#byName.count(root.name) !== 1,
      lineage,
      columns,
      caseless: new Map(caseless),
      keys: lineage.flatMap((owner) => owner.keys.map((key) => (spansTree(owner) ? key : { ...key, isExact: false }))),
      foreignKeys: lineage.flatMap(({ foreignKeys }) => foreignKeys),
      referencedBy: lineage.flatMap(({ oid }) => this.#referencesTo(oid)),
      triggers: lineage.flatMap(({ triggers }) => triggers),
    };
    this.#tables.set(relation, table);
    return table;
  }
}
