import type { ErrorReport } from '../commit/core/types.ts';
import { PgError } from '../runtime/errors.ts';

export function toPgError({ sqlstate, message, detail, hint, fields }: ErrorReport): PgError {
  return new PgError(sqlstate, message, { detail, hint, ...(fields && { fields }) });
}

export function toReport({ sqlstate, message, detail, hint, fields }: PgError): ErrorReport {
  return { sqlstate, message, detail, hint, fields: { ...fields } };
}
