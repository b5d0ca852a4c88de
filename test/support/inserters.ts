import type { Machine } from './machine.ts';
import { pace } from './pace.ts';
import { Writers } from './writers.ts';

const INSERT = 'INSERT INTO t DEFAULT VALUES RETURNING id';

/** Runs one client on each machine, which inserts into `t (id serial)`. Only 40001 is retried. */
export class Inserters extends Writers {
  /** The ids whose commit was acknowledged. */
  readonly ids: number[];

  constructor(machines: readonly Machine[], pause: () => Promise<void> = pace) {
    const ids: number[] = [];
    super(
      machines.map((machine) => machine.connect()),
      async (client) => ids.push((await client.query<{ id: number }>(INSERT)).rows[0].id),
      { allowed: ['40001'], pause },
    );
    this.ids = ids;
  }
}
