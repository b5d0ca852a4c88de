import type { ClientBase } from 'pg';
import { SchemaModel } from '../../src/catalog/model/schema-model.ts';
import type { FunctionSafety } from '../../src/catalog/safety.ts';
import type { GeneralSchema, Relation, Routine, SchemaCursor } from '../../src/sql/scopes/schema.ts';

export const loadSafety = (client: ClientBase): Promise<FunctionSafety> => new SchemaModel(client).open();

/** Loads a complete model of the client's database. */
export async function loadModel(client: ClientBase): Promise<SchemaModel> {
  const model = new SchemaModel(client);
  await model.refresh(await model.findChanged());
  return model;
}

/** A copy of a model's lock schema, in a form that tests can compare. */
export class PlainCopy {
  relations: Record<number, Relation | undefined> = {};
  routines: Record<number, Routine | undefined> = {};
  general: GeneralSchema | undefined;
  #cursor: SchemaCursor | undefined;

  constructor(model: SchemaModel) {
    this.update(model);
  }

  /** Applies the model's changes, and returns the names of the relations that were received. */
  update(model: SchemaModel): string[] {
    const { cursor, hasMore, relations, routines, general } = model.lockSchema(this.#cursor);
    if (cursor.log !== this.#cursor?.log) [this.relations, this.routines] = [{}, {}];
    this.#cursor = cursor;
    for (const [oid, relation] of relations) this.relations[oid] = relation ?? undefined;
    for (const [oid, routine] of routines) this.routines[oid] = routine ?? undefined;
    this.general = general ?? this.general;
    return [...relations.flatMap(([, relation]) => relation?.name ?? []), ...(hasMore ? this.update(model) : [])];
  }
}
