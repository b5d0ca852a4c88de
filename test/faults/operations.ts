import pg from 'pg';
import type { Rng } from '../sim/rng.ts';

/** The result of an operation as its client saw it. Each operation is one transaction. */
export type Answer =
  | 'committed'
  /** The client got an error that guarantees a rollback. */
  | 'failed'
  /** The connection broke, or the server reported that the outcome is unknown. */
  | 'unknown';

export interface Operation {
  /** Unique among all operations. */
  readonly id: number;
  readonly kind: 'transfer' | 'append' | 'insert';
  readonly node: number;
  answer: Answer;
  /** The error's SQLSTATE and message. */
  error?: string;
}

const ACCOUNTS = 20;
const BALANCE = 1000;
const LISTS = 8;
export const TOTAL = ACCOUNTS * BALANCE;

export const SCHEMA = [
  'CREATE TABLE account (id int PRIMARY KEY, balance int NOT NULL)',
  'CREATE TABLE transfer (id int PRIMARY KEY, amount int NOT NULL)',
  'CREATE TABLE list (id int PRIMARY KEY, items int[] NOT NULL)',
  'CREATE TABLE member (id int PRIMARY KEY)',
  `INSERT INTO account SELECT i, ${BALANCE} FROM generate_series(1, ${ACCOUNTS}) i`,
  `INSERT INTO list SELECT i, '{}' FROM generate_series(1, ${LISTS}) i`,
];

/**
 * For each kind of operation, the query for the IDs of the operations that took effect. Appended IDs come in list
 * order.
 */
export const MARKS = {
  transfer: 'SELECT id FROM transfer',
  append: 'SELECT unnest(items) AS id FROM list',
  insert: 'SELECT id FROM member',
} as const;

/** Whether the outcome of the transaction is unknown after this error. */
export function isUnknown(error: unknown): boolean {
  // SQLSTATE class 08 is "connection exception". An error without an SQLSTATE also leaves the outcome unknown.
  if (error instanceof pg.DatabaseError) return error.code?.startsWith('08') ?? true;
  return true;
}

export async function perform(client: pg.Client, { id, kind }: Operation, rng: Rng): Promise<void> {
  switch (kind) {
    case 'transfer': {
      const from = 1 + rng.below(ACCOUNTS);
      const to = 1 + ((from + rng.below(ACCOUNTS - 1)) % ACCOUNTS);
      const amount = 1 + rng.below(10);
      await client.query('BEGIN');
      await client.query('UPDATE account SET balance = balance - $1 WHERE id = $2', [amount, from]);
      await client.query('UPDATE account SET balance = balance + $1 WHERE id = $2', [amount, to]);
      await client.query('INSERT INTO transfer VALUES ($1, $2)', [id, amount]);
      await client.query('COMMIT');
      return;
    }
    case 'append':
      await client.query('UPDATE list SET items = items || $1::int WHERE id = $2', [id, 1 + rng.below(LISTS)]);
      return;
    case 'insert':
      await client.query('INSERT INTO member VALUES ($1)', [id]);
  }
}
