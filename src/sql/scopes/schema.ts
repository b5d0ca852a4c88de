/** The types whose values are equal exactly if their canonical strings are. An enum counts as text. */
export type ValueKind = 'integer' | 'boolean' | 'uuid' | 'text';

/** Functions that never return a value twice. */
export const FRESH_FUNCTIONS = /^(?:nextval|gen_random_uuid|uuidv[47]|uuid_generate_v(?:1|1mc|4))$/;

/** The longest text, in bytes, that the analysis parses. Nothing else runs on the thread meanwhile. */
export const MAX_PARSED = 16 * 1024;

/** What a stored expression or query refers to, by object id. */
export interface Uses {
  /** Without the harmless ones. A function that is not among the routines may do anything. */
  readonly functions: readonly number[];
  readonly relations: readonly number[];
  readonly locksRows: boolean;
  readonly writes: boolean;
}

export interface Column {
  readonly name: string;
  readonly kind?: ValueKind;
  /** Absent if the default is NULL. */
  readonly default?: 'fresh' | 'unknown';
  readonly defaultUses?: Uses;
  readonly generatedFrom?: readonly string[];
}

/** A unique or exclusion index. */
export interface Key {
  readonly name: string;
  /** The columns in which two conflicting rows are certainly equal. */
  readonly columns: readonly string[];
  /** The columns whose change can make a new entry. */
  readonly inputs: readonly string[];
  /** True if all rows that are equal in `columns` conflict. */
  readonly isExact: boolean;
  /** True if a change of the key locks the row FOR UPDATE. */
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
export const TriggerType = { beforeRow: 3, insert: 4, delete: 8, update: 16 } as const;

export interface Trigger {
  readonly function: number;
  readonly type: number;
  /** The list of UPDATE OF. */
  readonly columns: readonly string[];
  /** Present if the function is known to do nothing but assign these columns. */
  readonly onlyAssigns?: readonly string[];
  readonly transitionTables: readonly string[];
  readonly isDeferrable: boolean;
}

/** A partition does not repeat the keys, foreign keys and triggers of its parent. */
export interface Relation {
  readonly oid: number;
  readonly schema: string;
  readonly name: string;
  /** A write to an `opaque` relation, such as a foreign table or a table with rules, may do anything. */
  readonly kind: 'table' | 'partitioned' | 'view' | 'opaque';
  readonly parents: readonly number[];
  readonly columns: readonly Column[];
  readonly partitionedBy: readonly string[];
  readonly keys: readonly Key[];
  readonly foreignKeys: readonly ForeignKey[];
  readonly triggers: readonly Trigger[];
  readonly hasRowSecurity: boolean;
  /** The roles that own it or have a privilege by which they can lock its rows, and those that may insert. */
  readonly lockers: readonly number[];
  readonly inserters: readonly number[];
  /** The query of a view, or the policies of a table. */
  readonly readUses?: Uses;
  /** Checks, index expressions, partition keys and trigger conditions. */
  readonly writeUses?: Uses;
}

export interface Routine {
  readonly oid: number;
  readonly schema: string;
  readonly name: string;
  /** The body can be analyzed in `sql` and `plpgsql`. */
  readonly language: string;
  readonly body: string;
  /** True if `alias.name` can call it. */
  readonly takesRow: boolean;
  /** A body in standard SQL, the defaults of arguments, or the parts of an aggregate. */
  readonly uses?: Uses;
}

export interface Role {
  readonly oid: number;
  readonly name: string;
  readonly isSuperuser: boolean;
  readonly memberOf: readonly number[];
}

/** What decides the locks of statements in one database. It is plain data, because worker threads receive it. */
export interface LockSchema {
  readonly relations: readonly Relation[];
  readonly roles: readonly Role[];
  readonly routines: readonly Routine[];
  /** The names of compiled functions that lock no row. */
  readonly harmlessFunctions: readonly string[];
  readonly operators: readonly (readonly [name: string, routine: number])[];
  /** The types to which a cast preserves a value of their kind. */
  readonly types: readonly (readonly [oid: number, name: string, kind: ValueKind])[];
  /** What casts and domains run. */
  readonly typeUses?: Uses;
}
