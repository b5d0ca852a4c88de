import { readyForBounds } from '../sequences/sequence-bounds.ts';
import { callsTemporary, createsInPath } from '../temporary/temporary-tables.ts';
import { parse } from '../text/parser.ts';
import { isOneOf, type StatementNode, type StatementType } from '../text/tree.ts';
import { firesEventTriggers } from './captured-statements.ts';
import { renamesWithoutLock } from './renames.ts';
import { withoutRows } from './without-rows.ts';

/** What a session needs to know about the text of a top-level schema statement. */
export interface StatementFacts {
  /** Undefined after a syntax error. */
  readonly type: StatementType | undefined;
  /** Whether the event triggers take part in replicating the statement. */
  readonly needsEventTriggers: boolean;
  /**
   * Whether a replay repeats the changes of roles that happened during the statement. Otherwise a function or an event
   * trigger has made those changes, and may not run on the other nodes.
   */
  readonly replaysRoleChanges: boolean;
  readonly createsInPath: boolean;
  readonly callsTemporary: boolean;
  readonly renamesWithoutLock: boolean;
  /** Whether the text has IF EXISTS or IF NOT EXISTS. */
  readonly isConditional: boolean;
  /** Whether the statement may run the script of an extension. */
  readonly mayRunScript: boolean;
  /** The results of `readyForBounds` for each of its routines. */
  readonly boundsPositions: readonly string[];
  readonly boundsPreparations: readonly string[];
  /** The text for the other nodes, if it differs. */
  readonly withoutRows: string | undefined;
}

/** Matches CREATE EXTENSION and ALTER EXTENSION, also with comments. A false positive only sends a verifier again. */
const RUNS_SCRIPT = /(?:\b(?:create|alter)|\*\/|[\n\r])[ \t\f\v]*extension\b/i;

function replaysRoleChanges(statement: StatementNode): boolean {
  if (isOneOf(statement.name, ['CreateExtensionStmt', 'AlterExtensionStmt', 'DropOwnedStmt'])) return true;
  return statement.name !== 'ExplainStmt' && !firesEventTriggers(statement);
}

/** Throws GrammarFailure. */
export function factsOf(statement: string): StatementFacts {
  const all = parse(statement);
  const only = all?.at(0);
  const replayed = withoutRows(statement);
  return {
    type: only?.name,
    needsEventTriggers: all?.some(firesEventTriggers) ?? true,
    replaysRoleChanges: only === undefined || replaysRoleChanges(only),
    createsInPath: only !== undefined && createsInPath(only),
    callsTemporary: /pg_temp/i.test(statement) && callsTemporary(only?.node),
    renamesWithoutLock: renamesWithoutLock(only),
    isConditional: /\bif\s+(?:not\s+)?exists\b/i.test(statement),
    mayRunScript: RUNS_SCRIPT.test(statement),
    boundsPositions: readyForBounds(statement, 'position_for_bounds'),
    boundsPreparations: readyForBounds(statement),
    withoutRows: replayed === statement ? undefined : replayed,
  };
}
