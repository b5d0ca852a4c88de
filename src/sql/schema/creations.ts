import type { AlterTableStmt, CreateStmt, RangeVar } from '@pgsql/types';
import { callsIn, type Call } from '../text/calls.ts';
import { applyRule, contains, descendants, stringsOf, unwrapAll } from '../text/tree.ts';
import type { StatementNode, StatementRules } from '../text/tree.ts';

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
  /** The name of the routine that the statement creates. */
  readonly routine?: string | undefined;
  /** What the statement makes later writes to these tables do. Without tables, it applies to all, as for a domain. */
  readonly onWrite?: WriteEffects & { readonly tables?: readonly string[] };
}

interface WriteEffects {
  readonly calls: readonly Call[];
  /** Whether a write may do more than the calls, as through a trigger, a policy or a partition. */
  readonly isUnknown?: boolean;
  /** The tables in which an UPDATE or DELETE may cause further writes, through a foreign key. */
  readonly parents?: readonly string[];
}

const keyOf = ({ schemaname = '', relname = '' }: RangeVar = {}): string => `${schemaname}\0${relname}`;

export const isQualified = (key: string): boolean => !key.startsWith('\0');

const NOTHING_USED: Creation = { uses: [] };

const referenced = (node: object): string[] =>
  [...descendants(node, 'Constraint')].flatMap(({ pktable }) => (pktable === undefined ? [] : [keyOf(pktable)]));

const withUnknownEffects = (...tables: readonly string[]): Creation => ({
  uses: tables,
  onWrite: { tables, calls: [], isUnknown: true },
});

/** `tables` are the statement's own table, and its parents or partitions. */
const effectsOf = (node: CreateStmt | AlterTableStmt, tables: readonly string[]): Creation['onWrite'] => ({
  tables,
  calls: callsIn(node),
  isUnknown: tables.length > 1 || contains(node, 'TableLikeClause'),
  parents: referenced(node),
});

const RULES: Partial<StatementRules<Creation | undefined>> = {
  CreateSchemaStmt: ({ schemaElts }) => (schemaElts === undefined ? NOTHING_USED : undefined),
  CreateStmt: (node) => {
    const tables = [node.relation, ...unwrapAll(node.inhRelations, 'RangeVar')].map(keyOf);
    const [table] = tables;
    return {
      uses: [...tables, ...referenced(node)].filter((key) => key !== table),
      table: node.if_not_exists === true ? undefined : table,
      onWrite: effectsOf(node, tables),
    };
  },
  IndexStmt: (node) => {
    const tables = [keyOf(node.relation)];
    return { uses: tables, onWrite: { tables, calls: callsIn(node) } };
  },
  CreateTrigStmt: ({ relation, constrrel }) => withUnknownEffects(...[relation, constrrel ?? relation].map(keyOf)),
  CreatePolicyStmt: ({ table }) => withUnknownEffects(keyOf(table)),
  AlterTableStmt: (node) => {
    const partitions = [...descendants(node, 'PartitionCmd')].map(({ name }) => name);
    const tables = [node.relation, ...partitions, ...descendants(node.cmds, 'RangeVar')].map(keyOf);
    return { uses: [...tables, ...referenced(node)], mayEvaluate: true, onWrite: effectsOf(node, tables) };
  },
  CreateSeqStmt: NOTHING_USED,
  CreateEnumStmt: NOTHING_USED,
  CompositeTypeStmt: NOTHING_USED,
  CreateDomainStmt: (node) => ({ uses: [], onWrite: { calls: callsIn(node) } }),
  CommentStmt: NOTHING_USED,
  ViewStmt: ({ replace }) => (replace === true ? undefined : NOTHING_USED),
  CreateFunctionStmt: ({ replace, funcname }) =>
    replace === true ? undefined : { uses: [], routine: stringsOf(funcname).at(-1) },
};

export const creationOf = (statement: StatementNode): Creation | undefined => applyRule(RULES, statement);

/** The tables and calls in the text of an INSERT, UPDATE, DELETE or COPY FROM. */
export interface Write {
  /** The first is the target. */
  readonly tables: readonly string[];
  readonly calls: readonly Call[];
  readonly onlyInserts: boolean;
}

/** Returns undefined for any other statement, and for one with WITH queries. */
export function writeOf({ name, node }: StatementNode): Write | undefined {
  if (name !== 'InsertStmt' && name !== 'UpdateStmt' && name !== 'DeleteStmt' && name !== 'CopyStmt') return undefined;
  if (node.relation === undefined || contains(node, 'CommonTableExpr')) return undefined;
  return {
    tables: [node.relation, ...descendants(node, 'RangeVar')].map(keyOf),
    calls: callsIn(node),
    onlyInserts: name === 'CopyStmt' || (name === 'InsertStmt' && node.onConflictClause?.targetList === undefined),
  };
}
