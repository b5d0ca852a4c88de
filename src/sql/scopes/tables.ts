import type { Column, ForeignKey, Key, Relation, Trigger } from './schema.ts';

/** A relation with all keys and triggers that apply to its rows, including those of its parent and child tables. */
export interface Table {
  readonly relation: Relation;
  readonly root: Relation;
  /** True if another schema has a relation with the same name as `root`, the top of the inheritance tree. */
  readonly hasNamesake: boolean;
  readonly lineage: readonly Relation[];
  readonly columns: ReadonlyMap<string, Column>;
  readonly keys: readonly Key[];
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

/** Finds the tables of a database by name or OID. */
export class Tables {
  readonly #byOid: ReadonlyMap<number, Relation>;
  readonly #byName: ReadonlyMap<string, Relation[]>;
  readonly #children: ReadonlyMap<number, { readonly child: Relation }[]>;
  readonly #references: ReadonlyMap<number, Reference[]>;
  readonly #transitionTables: ReadonlySet<string>;
  readonly #tables = new Map<Relation, Table>();

  constructor(relations: readonly Relation[]) {
    this.#byOid = new Map(relations.map((relation) => [relation.oid, relation]));
    this.#byName = grouped(relations, ({ name }) => name);
    this.#transitionTables = new Set(
      relations.flatMap(({ triggers }) => triggers.flatMap((one) => one.transitionTables)),
    );
    const links = relations.flatMap((child) => child.parents.map((parent) => ({ parent, child })));
    this.#children = grouped(links, ({ parent }) => parent);
    const references = relations.flatMap(({ oid, foreignKeys }) => foreignKeys.map((key) => ({ ...key, child: oid })));
    this.#references = grouped(references, ({ parent }) => parent);
  }

  /** Returns all tables that a name may refer to. `schema` is empty for an unqualified name. */
  named(schema: string, name: string): Table[] {
    const relations = this.#byName.get(name) ?? [];
    return relations.filter((one) => schema === '' || one.schema === schema).map((one) => this.#table(one));
  }

  /** Returns the table with this OID, or undefined for system relations and the proxy's own relations. */
  get(oid: number): Table | undefined {
    const relation = this.#byOid.get(oid);
    return relation && this.#table(relation);
  }

  isTransitionTable(name: string): boolean {
    return this.#transitionTables.has(name);
  }

  #table(relation: Relation): Table {
    const known = this.#tables.get(relation);
    if (known !== undefined) return known;
    const up = ({ parents }: Relation): Relation[] => parents.flatMap((oid) => this.#byOid.get(oid) ?? []);
    const down = ({ oid }: Relation): Relation[] => this.#children.get(oid)?.map(({ child }) => child) ?? [];
    // Multiple inheritance can give several roots. Choose by name, because OIDs differ between nodes.
    const root = reachable(relation, (one) => [...up(one), ...down(one)])
      .filter((one) => up(one).length === 0)
      .reduce((one, other) => (`${one.name}.${one.schema}` < `${other.name}.${other.schema}` ? one : other));
    const lineage = [...reachable(relation, up), ...reachable(relation, down).slice(1)];
    const spansTree = (owner: Relation): boolean =>
      owner === root && (root === relation || root.kind === 'partitioned');
    const table: Table = {
      relation,
      root,
      hasNamesake: this.#byName.get(root.name)?.length !== 1,
      lineage,
      columns: new Map(relation.columns.map((column) => [column.name, column])),
      keys: lineage.flatMap((owner) => owner.keys.map((key) => (spansTree(owner) ? key : { ...key, isExact: false }))),
      foreignKeys: lineage.flatMap(({ foreignKeys }) => foreignKeys),
      referencedBy: lineage.flatMap(({ oid }) => this.#references.get(oid) ?? []),
      triggers: lineage.flatMap(({ triggers }) => triggers),
    };
    this.#tables.set(relation, table);
    return table;
  }
}
