import { Multimap } from '../../runtime/multimap.ts';
import type { SequenceNames } from '../../sql/sequences/last-value.ts';
import type { Definitions } from './objects.ts';
import type { RelationDefinition } from './relations.ts';

/** Keeps the names by which a query can read a sequence. */
export class SequenceNameList {
  readonly #sequences = new Map<number, RelationDefinition>();
  readonly #others = new Multimap<string, number>();

  relationChanged(oid: number, before: RelationDefinition | undefined, now: RelationDefinition | undefined): void {
    if (!this.#sequences.delete(oid) && before !== undefined) this.#others.delete(before.name, oid);
    if (now?.kind === 'S') this.#sequences.set(oid, now);
    else if (now !== undefined) this.#others.add(now.name, oid);
  }

  read({ schemas }: Definitions): SequenceNames {
    const entries = [...this.#sequences]
      .sort(([a], [b]) => a - b)
      .map(([, { schema, name }]) => {
        const qualified = `${schemas.get(schema)?.name ?? ''}.${name}`;
        return this.#others.count(name) > 0 ? qualified : `${qualified}\0.${name}`;
      });
    return `\0${entries.join('\0')}\0`;
  }
}
