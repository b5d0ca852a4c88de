import { readyForBounds } from '../sequences/sequence-bounds.ts';
import { parse } from '../text/parser.ts';
import { isOneOf, type StatementType } from '../text/tree.ts';
import { storesRole } from './stores-role.ts';
import { withoutRows } from './without-rows.ts';

/** What a replay needs to know about the text of a schema statement. */
export interface ReplayFacts {
  /** The text to run, if it differs. */
  readonly withoutRows: string | undefined;
  /** Undefined unless the statement may concern roles or ownership. */
  readonly type: StatementType | undefined;
  readonly storesRole: boolean;
  readonly boundsPreparations: readonly string[];
  readonly renamed: SchemaRename | undefined;
  /** Whether the statement runs the script of an extension, which may fill the extension's own tables. */
  readonly runsScript: boolean;
  /** Whether the statement needs no replay if it has written no catalog row on its origin. */
  readonly isSkippable: boolean;
}

export interface SchemaRename {
  readonly from: string;
  readonly to: string;
}

/** Returns the old and new name of an ALTER SCHEMA ... RENAME TO, or undefined for any other statement. */
export function schemaRename(statement: string): SchemaRename | undefined {
  // This cheap test avoids parsing most statements, including some that are nested too deeply for the parser.
  if (!/\bschema\b/i.test(statement)) return undefined;
  const only = parse(statement)?.at(0);
  if (only?.name !== 'RenameStmt' || only.node.renameType !== 'OBJECT_SCHEMA') return undefined;
  return { from: only.node.subname ?? '', to: only.node.newname ?? '' };
}

/**
 * The statements that leave nothing behind if they write no catalog row. ALTER TABLE and CREATE INDEX are absent,
 * because they still lock their table, and the other nodes take that lock by replaying them.
 */
const SKIPPABLE: readonly StatementType[] = [
  'AlterEnumStmt',
  'CreateExtensionStmt',
  'CreateForeignServerStmt',
  'CreateForeignTableStmt',
  'CreateSchemaStmt',
  'CreateSeqStmt',
  'CreateStmt',
  'CreateTableAsStmt',
  'CreateUserMappingStmt',
  'DefineStmt',
  'DropOwnedStmt',
  'DropRoleStmt',
  'DropStmt',
  'DropUserMappingStmt',
  'GrantRoleStmt',
  'GrantStmt',
  'ReassignOwnedStmt',
];

export function replayFactsOf(statement: string): ReplayFacts {
  // Testing for key words avoids parsing most statements.
  const typeIf = (words: RegExp): StatementType | undefined =>
    words.test(statement) ? parse(statement)?.at(0)?.name : undefined;
  const replayed = withoutRows(statement);
  return {
    withoutRows: replayed === statement ? undefined : replayed,
    type: typeIf(/\b(?:grant|revoke|group|role|user|reassign)\b/i),
    storesRole: storesRole(statement),
    boundsPreparations: readyForBounds(statement),
    renamed: schemaRename(statement),
    runsScript: isOneOf(typeIf(/\bextension\b/i), ['CreateExtensionStmt', 'AlterExtensionStmt']),
    isSkippable: isOneOf(typeIf(/\b(?:exists|grant|revoke|owned)\b/i), SKIPPABLE),
  };
}
