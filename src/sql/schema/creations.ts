import type { RangeVar } from '@pgsql/types';
import { applyRule, descendants, unwrapAll, type StatementNode, type StatementRules } from '../text/tree.ts';

/**
 * Describes a schema statement that only adds objects, provided that its transaction has created the tables in `uses`.
 * No other transaction can know these objects, so the statement blocks no writer (docs/internals/scopes.md).
 */
export interface Creation {
  readonly uses: readonly string[];
  /** The table that is certain to be new if the statement succeeds. */
  readonly table?: string | undefined;
  /** Whether the statement may evaluate a default for rows that its transaction has inserted. */
  readonly mayEvaluate?: true;
}

const keyOf = ({ schemaname = '', relname = '' }: RangeVar = {}): string => `${schemaname}\0${relname}`;

export const isQualified = (key: string): boolean => !key.startsWith('\0');

const NOTHING_USED: Creation = { uses: [] };

const referenced = (node: object): string[] =>
  [...descendants(node, 'Constraint')].flatMap(({ pktable }) => (pktable === undefined ? [] : [keyOf(pktable)]));

const RULES: Partial<StatementRules<Creation | undefined>> = {
  CreateSchemaStmt: ({ schemaElts }) => (schemaElts === undefined ? NOTHING_USED : undefined),
  CreateStmt: (node) => {
    const table = keyOf(node.relation);
    const uses = [...unwrapAll(node.inhRelations, 'RangeVar').map(keyOf), ...referenced(node)];
    return { uses: uses.filter((key) => key !== table), table: node.if_not_exists === true ? undefined : table };
  },
  IndexStmt: ({ relation }) => ({ uses: [keyOf(relation)] }),
  CreateTrigStmt: ({ relation, constrrel }) => ({ uses: [relation, constrrel ?? relation].map(keyOf) }),
  CreatePolicyStmt: ({ table }) => ({ uses: [keyOf(table)] }),
  AlterTableStmt: (node) => {
    const partitions = [...descendants(node, 'PartitionCmd')].map(({ name }) => name);
    const tables = [node.relation, ...partitions, ...descendants(node.cmds, 'RangeVar')];
    return { uses: [...tables.map(keyOf), ...referenced(node)], mayEvaluate: true };
  },
  CreateSeqStmt: NOTHING_USED,
  CreateEnumStmt: NOTHING_USED,
  CompositeTypeStmt: NOTHING_USED,
  CreateDomainStmt: NOTHING_USED,
  CommentStmt: NOTHING_USED,
  ViewStmt: ({ replace }) => (replace === true ? undefined : NOTHING_USED),
  CreateFunctionStmt: ({ replace }) => (replace === true ? undefined : NOTHING_USED),
};

export const creationOf = (statement: StatementNode): Creation | undefined => applyRule(RULES, statement);
