import type { Target } from '../targets.ts';
import type { Clients } from './clients.ts';

export interface Sizes {
  readonly rows: number;
  readonly batches: readonly string[];
  readonly tables: readonly number[];
  readonly databases: number;
  readonly seconds: number;
  readonly repeats: number;
  readonly warmUp: number;
}

/** Measures on an empty cluster, and yields the rows of a table. The first row is the header. */
export type SizeWorkload = (clients: Clients, sizes: Sizes, target: Target) => AsyncGenerator<string[]>;

const ITEMS_PER_CLIENT = 1000;

export const UPDATE_ITEM = 'UPDATE item SET n = n + 1 WHERE id = $1';

export const createItems = (table: string, clients: number): string =>
  `CREATE TABLE ${table} (id int PRIMARY KEY, n int);
   INSERT INTO ${table} SELECT id, 0 FROM generate_series(0, ${clients * ITEMS_PER_CLIENT - 1}) id`;

/** Returns the key of an item that no other client uses. */
export const itemOf = (client: number): number => Math.floor((client + Math.random()) * ITEMS_PER_CLIENT);
