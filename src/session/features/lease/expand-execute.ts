import { isAsciiSafe } from '../../../sql/text/encodings.ts';
import { withoutExecute } from '../../../sql/scopes/execute.ts';
import type { Demand } from '../../backend/statements.ts';
import type { BaseContext } from '../../context.ts';

/** Returns a demand in whose text each EXECUTE is replaced by its prepared statement, if those are known. */
export function expandExecute({ backend, link }: BaseContext, demand: Demand): Demand {
  const { source, locks } = demand;
  if (!locks || source === undefined || !link.standardStrings || !isAsciiSafe(link.encoding)) return demand;
  const text = withoutExecute(source.text, (name) => backend.statements.definitionOf(name));
  return text === undefined ? demand : { ...demand, source: { ...source, text } };
}
