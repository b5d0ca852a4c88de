import type { Lsn } from '../runtime/ids.ts';
import type { HiddenLocks } from './advisory-locks/advisory.ts';
import { LOCK_FUNCTIONS } from './advisory-locks/advisory.ts';
import { DUMPED_COLUMNS } from './dumped-catalogs.ts';
import { hashName } from './hash-name.ts';
import {
  haveOtherSpellings,
  LARGE_OBJECT_FUNCTIONS,
  NO_READ_ONLY_WRITERS,
  QUERY_FUNCTIONS,
} from './read-only-writes.ts';
import type { ReadOnlyWriters } from './read-only-writes.ts';
import type { Routine } from './schema/lock-modes.ts';
import type { SideEffects } from './side-effects.ts';
import { ROW_VERSION_COLUMNS } from './row-versions.ts';
import { CLUSTER_FUNCTIONS } from './cluster-functions.ts';
import type { SequenceNames } from './sequences/last-value.ts';
import { CURRENT_ID_FUNCTIONS, NO_STORED_XIDS, SNAPSHOT_FUNCTIONS, type StoredXids } from './stored-xids.ts';
import type { SchemaEffects } from './session-effects.ts';

/** The session state that constraints, generated columns, indexes and domains read when a row is written. */
export interface SessionDependence {
  /** The names of the settings that these expressions read. */
  readonly names: readonly string[];
  /** Whether the expressions also depend on the user's identity. */
  readonly ofUser: boolean;
}

/** Whether a user's trigger can be deferred until COMMIT; 'makes temporary' if it may also create temporary tables. */
export type DefersTriggers = boolean | 'makes temporary';

/** The facts from a database's catalogs that classification needs. Names are unquoted, as the catalogs store them. */
export interface SafetyNames {
  /** Functions that may change something, or whose effects are not known. */
  readonly volatileNames: ReadonlySet<string>;
  /** Relations that run a volatile function when they are read, such as views and tables with policies. */
  readonly taintedRelations: ReadonlySet<string>;
  /** Types whose casts or domain checks run a volatile function. */
  readonly volatileTypes?: ReadonlySet<string>;
  /** Operators that are implemented by a volatile function. */
  readonly volatileOperators?: ReadonlySet<string>;
  readonly readOnlyWriters?: ReadOnlyWriters;
  /** Functions, and views, that take advisory locks. */
  readonly hiddenAdvisory?: HiddenLocks;
  /** The routines that lock a table against writers, so that a statement that calls one is a migration. */
  readonly migrating?: readonly Routine[];
  /** The session state that CHECK constraints, generated columns, indexes and domains read. Undefined if none. */
  readonly dependsOnSession?: SessionDependence | undefined;
  readonly defersTriggers?: DefersTriggers;
  /** Whether the database has event triggers other than the proxy's. */
  readonly hasEventTriggers?: boolean;
  /** Undefined until all relations have been read. */
  readonly sequenceNames?: SequenceNames | undefined;
  readonly storedXids?: StoredXids;
  readonly sessionEffects?: SchemaEffects;
  /** The side-effect analysis. Undefined just after a schema change, or if the schema rules out the fast path. */
  readonly sideEffects?: SideEffects | undefined;
  /**
   * The LSN since which the other fields may be out of date. Set from the commit of a schema change until the catalogs
   * have been read again.
   */
  readonly changingSince?: Lsn;
  /** Set if the catalogs are not being read yet, so that the other fields may lack many changes. */
  readonly isDeferred?: boolean;
}

/**
 * Empty lists, used when the proxy has no connection to PostgreSQL. They can make a write look like a read, which is
 * harmless because nothing can be written then.
 */
export const NOTHING_KNOWN: SafetyNames = { volatileNames: new Set(), taintedRelations: new Set() };

/**
 * A query that calls one of these functions is never classified as a read. The proxy runs reads in a read-only
 * transaction. These functions either have effects even there or, like current_setting(), would show the client that
 * the transaction is read-only.
 */
const EFFECTFUL_FUNCTIONS: readonly string[] = [
  ...['nextval', 'setval', 'setval_here', 'setval_internal', 'setval_forward', 'set_config', 'current_setting'],
  ...LARGE_OBJECT_FUNCTIONS,
  'lo_open',
  ...['txid_current', 'pg_current_xact_id', 'pg_export_snapshot', 'pg_logical_emit_message', 'pg_notify'],
  ...['dblink', 'dblink_exec', 'dblink_open', 'dblink_fetch', 'dblink_send_query', 'dblink_get_result'],
  ...QUERY_FUNCTIONS,
  ...['pg_import_system_collations', 'pg_extension_config_dump', 'brin_summarize_new_values', 'gin_clean_pending_list'],
  ...['brin_summarize_range', 'brin_desummarize_range', 'pg_replication_origin_create', 'pg_replication_origin_drop'],
];

/** The OIDs of `LARGE_OBJECT_FUNCTIONS`, for the FunctionCall message. They are fixed in pg_proc.dat. */
export const LARGE_OBJECT_OIDS: ReadonlySet<number> = new Set([715, 957, 964, 3460, 3457, 764, 767, 955, 1004, 3172]);

/** The names of objects that may write or lock, as hashes that the lexer can compare without creating strings. */
export interface NameHashes {
  readonly volatile: ReadonlySet<number>;
  readonly tainted: ReadonlySet<number>;
  /**
   * The volatile operators, as strings to search for in the text. The lexer skips operators, so it cannot hash them.
   */
  readonly operators: readonly string[];
  /** Whether a function or view that may write in a READ ONLY transaction has a name that its hash can miss. */
  readonly hasRespelledWriters: boolean;
  /** The functions whose calls need the parser: they take advisory locks, reach other nodes or are migrations. */
  readonly needsParser: ReadonlySet<number>;
  /** The relations that take advisory locks when they are read. A query that names one needs the parser. */
  readonly locking: ReadonlySet<number>;
  /** The names that need the parser because each node has its own answer: anywhere, or in a FROM clause. */
  readonly watched: ReadonlySet<number>;
  readonly sequences: ReadonlySet<number>;
}

const NONE: ReadonlySet<number> = new Set();

/** As a volatile operator, this makes every query a possible write. */
const IN_EVERY_TEXT = '';

/** Whether the lists may lack a sequence or table that exists. */
export const isIncomplete = (names: SafetyNames): boolean =>
  names.changingSince !== undefined || (names.storedXids !== undefined && names.sequenceNames === undefined);

/** A schema change replaces the names several times, mostly without changing the sequences. */
let lastSequences = { names: '', hashes: NONE };

function hashSequences(names: SequenceNames = ''): ReadonlySet<number> {
  if (names === lastSequences.names) return lastSequences.hashes;
  const entries = names.split('\0').filter((entry) => entry.indexOf('.') > 0);
  // Either part of an entry may contain a period.
  const bare = entries.flatMap((entry) =>
    [entry.indexOf('.'), entry.lastIndexOf('.')].map((at) => entry.slice(at + 1)),
  );
  lastSequences = { names, hashes: new Set([...new Set(bare)].map(hashName)) };
  return lastSequences.hashes;
}

/** Hashes the names for the lexer. `followLocks` is true if advisory locks are cluster-wide. */
export function hashNames(names: SafetyNames, followLocks = false): NameHashes {
  const hidden = names.hiddenAdvisory;
  const advisory = followLocks ? [...LOCK_FUNCTIONS, ...(hidden?.functions ?? [])] : [];
  const { idTables, defaultTables, functions, views, onInsert, onUpdate, onDelete } =
    names.storedXids ?? NO_STORED_XIDS;
  const xidObjects = [idTables, defaultTables, functions, views, onInsert, onUpdate, onDelete];
  const xidUses = [SNAPSHOT_FUNCTIONS, CURRENT_ID_FUNCTIONS, ...xidObjects].flat();
  const positions = ['pg_sequences', 'is_called', ...(isIncomplete(names) ? ['last_value'] : [])];
  return {
    watched: new Set(
      [...positions, ...xidUses, ...ROW_VERSION_COLUMNS, ...DUMPED_COLUMNS, 'pg_settings'].map(hashName),
    ),
    sequences: hashSequences(names.sequenceNames),
    volatile: new Set([...names.volatileNames, ...EFFECTFUL_FUNCTIONS].map(hashName)),
    // Treat any statement that mentions pg_temp as a possible write. `names` does not list temporary functions, but
    // PostgreSQL requires every call of such a function to name its schema.
    tainted: new Set([...names.taintedRelations, ...(names.volatileTypes ?? []), 'pg_temp'].map(hashName)),
    operators: names.readOnlyWriters?.areImplicit === true ? [IN_EVERY_TEXT] : [...(names.volatileOperators ?? [])],
    hasRespelledWriters: haveOtherSpellings(names.readOnlyWriters ?? NO_READ_ONLY_WRITERS),
    needsParser: new Set(
      [...advisory, ...CLUSTER_FUNCTIONS, ...(names.migrating ?? []).map(({ name }) => name)].map(hashName),
    ),
    locking: followLocks && hidden !== undefined ? new Set([...hidden.relations].map(hashName)) : NONE,
  };
}
