import { randomUUID } from 'node:crypto';
import { Multimap } from '../../runtime/multimap.ts';
import type { LockSchemaChanges, Relation, Routine, SchemaCursor } from '../../sql/scopes/schema.ts';
import { inputsOfRelation, inputsOfRoutine, LockSchemaBuilder } from '../lock-schema.ts';
import type { Definitions, FunctionDefinition, TypeDefinition } from './objects.ts';
import type { RelationDefinition } from './relations.ts';

/** A part of the lock schema: the OID of a relation, the negated OID of a routine, or GENERAL for all the rest. */
type Part = number;
const GENERAL: Part = 0;

/** The size at which a page of changes ends. A column counts as 1. */
const PAGE_WEIGHT = 10_000;
/** The number of entries that the log may have beyond four for each object, before it starts again. */
const SPARE_ENTRIES = 1000;

/**
 * Records which parts of the lock schema have changed, so that each process can update its copy. The parts themselves
 * are computed only when a process asks for them.
 */
export class ChangeLog {
  /** The parts that are computed from each object. If two catalogs use one OID, a part is only sent needlessly. */
  readonly #dependents = new Multimap<number, Part>();
  /** The domains that use each function in their default, or each type as their base. */
  readonly #domains = new Multimap<number, number>();
  /** Undefined until the log is read. It then begins with every part that exists. */
  #log: { readonly name: string; readonly entries: Part[]; readonly limit: number } | undefined;
  /** The entries that were added since the last read, and therefore need not be added again. */
  readonly #unread = new Set<Part>();

  relationChanged(oid: number, before: RelationDefinition | undefined, now: RelationDefinition | undefined): void {
    this.#replace(oid, before && inputsOfRelation(before), now && inputsOfRelation(now));
    this.inputChanged(oid);
  }

  functionChanged(oid: number, before: FunctionDefinition | undefined, now: FunctionDefinition | undefined): void {
    this.#replace(-oid, before && inputsOfRoutine(before), now && inputsOfRoutine(now));
    this.inputChanged(oid);
    this.generalChanged();
  }

  typeChanged(oid: number, before: TypeDefinition | undefined, now: TypeDefinition | undefined): void {
    const inputsOf = (type: TypeDefinition | undefined): number[] =>
      type === undefined ? [] : [type.base, ...(type.default?.functions ?? [])];
    for (const input of inputsOf(before)) this.#domains.delete(input, oid);
    for (const input of inputsOf(now)) this.#domains.add(input, oid);
    this.inputChanged(oid);
    this.generalChanged();
  }

  /** Records a change of the parts that are computed from an object, such as the tables of a renamed schema. */
  inputChanged(oid: number): void {
    const inputs = new Set([oid]);
    for (const input of inputs) {
      for (const domain of this.#domains.get(input)) inputs.add(domain);
      for (const part of this.#dependents.get(input)) this.#add(part);
    }
  }

  generalChanged(): void {
    this.#add(GENERAL);
  }

  /** Discards the log, so that every process replaces its whole copy. */
  restart(): void {
    this.#log = undefined;
  }

  /** Returns the next page of changes. */
  read(definitions: Definitions, after: SchemaCursor | undefined): LockSchemaChanges {
    if (this.#log === undefined) {
      const all = [GENERAL, ...definitions.relations.keys(), ...[...definitions.functions.keys()].map((oid) => -oid)];
      this.#log = { name: randomUUID(), entries: all, limit: 4 * all.length + SPARE_ENTRIES };
    }
    this.#unread.clear();
    const { name, entries } = this.#log;
    const builder = new LockSchemaBuilder(definitions);
    const relations = new Map<number, Relation | null>();
    const routines = new Map<number, Routine | null>();
    let general: LockSchemaChanges['general'];
    let position = after?.log === name ? after.position : 0;
    for (let weight = 0; position < entries.length && weight < PAGE_WEIGHT; position++) {
      const part = entries[position];
      if (part === GENERAL) general ??= builder.general();
      else if (part > 0) relations.set(part, relations.get(part) ?? builder.relation(part));
      else routines.set(-part, routines.get(-part) ?? builder.routine(-part));
      weight += 20 + (relations.get(part)?.columns.length ?? 0) + (routines.get(-part)?.body.length ?? 0) / 100;
    }
    const cursor = { log: name, position };
    return { cursor, hasMore: position < entries.length, general, relations: [...relations], routines: [...routines] };
  }

  #replace(part: Part, oldInputs: readonly number[] = [], newInputs: readonly number[] = []): void {
    for (const oid of oldInputs) this.#dependents.delete(oid, part);
    for (const oid of newInputs) this.#dependents.add(oid, part);
    this.#add(part);
  }

  #add(part: Part): void {
    if (this.#log === undefined || this.#unread.has(part)) return;
    this.#unread.add(part);
    if (this.#log.entries.push(part) > this.#log.limit) this.restart();
  }
}
