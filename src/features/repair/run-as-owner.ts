import { randomUUID } from 'node:crypto';
import type { z } from 'zod';
import type { ControlClient } from '../../postgres/control-client.ts';
import { literal, quote } from '../../runtime/sql-text.ts';

export const constant = (field: string | null): string => (field === null ? 'NULL' : literal(field));

/**
 * Runs a statement as the owner of `table`, and returns its JSON result. `build` receives the name under which the
 * statement must use the table.
 */
export async function runAsOwner<Result>(
  client: ControlClient,
  table: string,
  result: z.ZodType<Result>,
  build: (view: string) => string,
): Promise<Result> {
  const view = `multimaster.${quote(`repair ${randomUUID()}`)}`;
  const sql = `SELECT coalesce(multimaster.repair_run($1, $2, $3), '[]')::json AS answer`;
  const { rows } = await client.ask<{ answer: unknown }>(sql, [table, view, build(view)]);
  return result.parse(rows[0].answer);
}
