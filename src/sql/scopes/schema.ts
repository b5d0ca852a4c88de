/**
 * The families of types whose values can be normalized and then compared as strings. An enum counts as text. `caseless`
 * is citext, or a text under lower() or upper().
 */
export type ValueKind =
  | 'integer'
  | 'numeric'
  | 'boolean'
  | 'uuid'
  | 'text'
  | 'char'
  | 'caseless'
  | 'date'
  | 'timestamp'
  | 'timestamptz'
  | 'bytea'
  | 'inet';

/** The name of the pseudo-column that stands for both lower() and upper() of a column, in keys and scopes. */
export const caselessName = (column: string): string => `lower(${column})`;

/** Functions that never return a value twice. */
export const FRESH_FUNCTIONS = /^(?:nextval|gen_random_uuid|uuidv[47]|uuid_generate_v(?:1|1mc|4))$/;

/** The longest text, in bytes, that the analysis parses. There is a limit because parsing blocks the event loop. */
export const MAX_PARSED = 16 * 1024;

/** The functions and relations that a stored expression or query refers to, by OID. */
export interface Uses {
  /** The called functions that may lock rows. A function that is missing from the lock schema may do anything. */
  readonly functions: readonly number[];
  readonly relations: readonly number[];
  readonly locksRows: boolean;
  readonly writes: boolean;
  /** Whether set_config() is called, which may change search_path. */
  readonly setsConfig: boolean;
  /** Whether the name of a called function matches `UNREPEATABLE`. */
  readonly isUnrepeatable?: boolean;
  /** Set in the `readUses` of a materialized view, whose query a read does not run. */
  readonly isMaterialized?: boolean;
  /** The OIDs or names of the sequences that nextval() may be called with. */
  readonly sequences?: readonly (number | string)[];
  /** Set if a sequence that is not named may be read or changed. */
  readonly anySequence?: 'reads' | 'takes';
}

export interface Column {
  readonly name: string;
  readonly kind?: ValueKind;
  /** The decimal places to which an assignment rounds a number or timestamp. */
  readonly scale?: number;
  /** `fresh` if the default never repeats a value, like nextval(). Absent if the default is NULL. */
  readonly default?: 'fresh' | 'unknown';
  readonly defaultUses?: Uses;
  readonly generatedFrom?: readonly string[];
}

/** A unique or exclusion index. */
export interface Key {
  readonly name: string;
  /** The columns that must be equal for two rows to conflict in this index. May include a `caselessName`. */
  readonly columns: readonly string[];
  /** The columns whose change can create a new index entry. */
  readonly inputs: readonly string[];
  /** True if two rows with equal `columns` always conflict. False for a partial index, for example. */
  readonly isExact: boolean;
  /** True if a foreign key could reference this index. An UPDATE of its columns then locks the row FOR UPDATE. */
  readonly isReferable: boolean;
  readonly nullsAreEqual: boolean;
  readonly isDeferrable: boolean;
}

export interface ForeignKey {
  readonly columns: readonly string[];
  readonly parent: number;
  readonly parentColumns: readonly string[];
  /** The action codes of pg_constraint. */
  readonly onUpdate: string;
  readonly onDelete: string;
  readonly isDeferrable: boolean;
}

/** The bits of pg_trigger.tgtype. */
export const TriggerType = { row: 1, beforeRow: 3, insert: 4, delete: 8, update: 16 } as const;

export interface Trigger {
  readonly function: number;
  readonly type: number;
  /** The columns listed in UPDATE OF. */
  readonly columns: readonly string[];
  /** Present if the function is known to do nothing but assign these columns. */
  readonly onlyAssigns?: readonly string[];
  readonly transitionTables: readonly string[];
  readonly isDeferrable: boolean;
}

/** A table or view. A partition does not repeat the keys, foreign keys and triggers of its parent. */
export interface Relation {
  readonly oid: number;
  readonly schema: string;
  readonly name: string;
  /** A write to an `opaque` relation, such as a foreign table or a table with rules, may do anything. */
  readonly kind: 'table' | 'partitioned' | 'view' | 'opaque';
  readonly isSequence?: boolean;
  readonly parents: readonly number[];
  readonly columns: readonly Column[];
  readonly partitionedBy: readonly string[];
  readonly keys: readonly Key[];
  readonly foreignKeys: readonly ForeignKey[];
  readonly triggers: readonly Trigger[];
  readonly hasRowSecurity: boolean;
  /** The OIDs of the roles that can lock the relation's rows, as owner or by privilege. */
  readonly lockers: readonly number[];
  /** Those with INSERT or, on a sequence, USAGE. */
  readonly inserters: readonly number[];
  /** The OIDs of the roles that have been granted USAGE on the relation's schema. */
  readonly schemaUsers: readonly number[];
  /** The objects used by the query of a view, or by the policies of a table. */
  readonly readUses?: Uses;
  /** The objects used by the query of a materialized view. */
  readonly refreshUses?: Uses;
  /** The objects used by check constraints, index expressions, partition keys and trigger conditions. */
  readonly writeUses?: Uses;
  /** The objects used by rules. They yield no scopes, because the relation is opaque. */
  readonly ruleUses?: Uses;
}

export interface RoutineParameter {
  readonly name: string;
  readonly type: number;
  readonly isInput: boolean;
  /** Whether a call has an argument for the parameter. CALL also has arguments for output parameters. */
  readonly isPassed: boolean;
}

export interface Routine {
  readonly oid: number;
  readonly schema: string;
  readonly name: string;
  /** The routine's language. Only bodies in `sql` and `plpgsql` can be analyzed. */
  readonly language: string;
  readonly body: string;
  /** Whether the routine's source or language rules out running it twice for one statement. */
  readonly isUnrepeatable?: boolean;
  /** Whether the routine may recognize the rows of its own transaction by their `xmin`. */
  readonly comparesXmin?: boolean;
  /** Whether the routine takes a row as its argument, so that `t.f` can mean `f(t)`. */
  readonly takesRow: boolean;
  /** Empty for a variadic routine. */
  readonly parameters: readonly RoutineParameter[];
  /** The value in the routine's SET search_path clause. */
  readonly searchPath?: string;
  /** The owner's OID under SECURITY DEFINER, or `unknown` if a SET clause changes the role. */
  readonly runsAs?: number | 'unknown';
  /** The objects used by an SQL-standard body, by argument defaults, or by an aggregate's definition. */
  readonly uses?: Uses;
}

export interface Role {
  readonly oid: number;
  readonly name: string;
  readonly isSuperuser: boolean;
  readonly memberOf: readonly number[];
  /** The roles in `memberOf` whose privileges apply without SET ROLE. */
  readonly inheritsFrom: readonly number[];
}

/** The part of the lock schema that belongs to no single relation or routine. */
export interface GeneralSchema {
  readonly roles: readonly Role[];
  /** The functions of event triggers. */
  readonly eventUses?: Uses;
  /** The names of compiled functions that lock no row. */
  readonly harmlessFunctions: readonly string[];
  readonly operators: readonly (readonly [name: string, routine: number])[];
  /**
   * The types for which a cast can be ignored if the value already has the type's `kind`. For example, `::bigint`
   * leaves an integer unchanged.
   */
  readonly types: readonly (readonly [oid: number, name: string, kind: ValueKind])[];
  /** The objects used by casts and domain constraints. */
  readonly typeUses?: Uses;
}

/** A position in a log of changes to the lock schema. Each log begins with the whole schema. */
export interface SchemaCursor {
  readonly log: string;
  readonly position: number;
}

/**
 * A page of changes to the lock schema: the facts about a database that decide what statements lock. It is plain data,
 * so that workers can receive it. Null stands for a dropped object.
 */
export interface LockSchemaChanges {
  /** The position after this page. If it is in a different log than was asked for, the old copy must be discarded. */
  readonly cursor: SchemaCursor;
  readonly hasMore: boolean;
  readonly relations: readonly (readonly [oid: number, relation: Relation | null])[];
  readonly routines: readonly (readonly [oid: number, routine: Routine | null])[];
  /** Absent if unchanged. */
  readonly general?: GeneralSchema;
}
