import { PgError } from '../runtime/errors.ts';
import { analyze } from '../sql/analyses.ts';
import { withEscapeStrings } from '../sql/text/escape-strings.ts';
import type { DdlStatement } from './ddl-message.ts';
import { STATEMENT_SETTINGS, withoutDefaults } from './statement-settings.ts';

/**
 * Converts the record of a schema statement that ran inside a routine into a statement to replay. Rejects with the
 * errors of sql/schema/nested-text.ts.
 */
export async function readNestedStatement(body: string, isDecided: boolean): Promise<DdlStatement> {
  const found = await analyze('nestedText', [body, isDecided, STATEMENT_SETTINGS]);
  if ('sqlstate' in found) throw new PgError(found.sqlstate, found.message, found);
  const { role, settings, custom } = found;
  const statement = withEscapeStrings(found.statement, settings);
  return { statement, role, sessionRole: role, settings: withoutDefaults(settings), custom: custom ?? undefined };
}
