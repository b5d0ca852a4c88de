import type { Lsn } from '../runtime/ids.ts';
import type { HiddenLocks } from './advisory.ts';
import { LOCK_FUNCTIONS } from './advisory.ts';
import { hashName } from './hash-name.ts';
import type { Routine } from './lock-modes.ts';
import type { Reach } from './reach.ts';

/** What is computed with rows and depends on the session that writes them. */
export interface SessionDependence {
  /** Settings that are asked for by name. */
  readonly names: readonly string[];
  /** So is who the user is. */
  readonly ofUser: boolean;
}

/** Whether some trigger of a user's can be put off until COMMIT, and whether such a one may create temporary tables. */
export type DefersTriggers = boolean | 'makes temporary';

/** What the catalog knows of this database that a statement's text does not show. Names as the catalog stores them. */
export interface SafetyNames {
  /** Functions that may change something, or whose effects are not known. */
  readonly volatileNames: ReadonlySet<string>;
  /** Relations whose mere reading runs such a function (views, tables with policies). */
  readonly taintedRelations: ReadonlySet<string>;
  /** Types whose casts or domain checks run such a function. */
  readonly volatileTypes?: ReadonlySet<string>;
  /** Operators that are such a function. */
  readonly volatileOperators?: ReadonlySet<string>;
  /** Functions, and views, that take advisory locks. */
  readonly hiddenAdvisory?: HiddenLocks;
  /** The routines whose calls are migrations. */
  readonly migrating?: readonly Routine[];
  /** Some function, rule or view locks rows or tables. */
  readonly hidesLocks: boolean;
  /** Undefined where CHECK constraints, generated columns, indexes and domains are the same for every session. */
  readonly dependsOnSession?: SessionDependence | undefined;
  readonly defersTriggers?: DefersTriggers;
  /** Undefined until the schema has been still for a moment, and where no statement is confined. */
  readonly reach?: Reach | undefined;
  /**
   * A schema change is being committed, or has been and was not looked at yet: since this position in the WAL there may
   * be more than is said here.
   */
  readonly changingSince?: Lsn;
}

/** While PostgreSQL is not connected nothing can be written, so no read has to be told from a write. */
export const NOTHING_KNOWN: SafetyNames = { volatileNames: new Set(), taintedRelations: new Set(), hidesLocks: false };

/** They change large objects. PostgreSQL 15 lets them do so in read-only mode. */
const LARGE_OBJECT_FUNCTIONS: readonly string[] = [
  ...['lo_create', 'lo_creat', 'lo_unlink', 'lo_put', 'lo_from_bytea', 'lo_import', 'lowrite', 'lo_truncate'],
  'lo_truncate64',
];

/**
 * Built-in functions that a read must not be passed on with: they change something that read-only mode does not stop,
 * or tell that the session runs read-only.
 */
const EFFECTFUL_FUNCTIONS: readonly string[] = [
  ...['nextval', 'setval', 'setval_here', 'set_config', 'current_setting'],
  ...LARGE_OBJECT_FUNCTIONS,
  'lo_open',
  ...['txid_current', 'pg_current_xact_id', 'pg_export_snapshot', 'pg_logical_emit_message', 'pg_notify'],
  ...['dblink', 'dblink_exec', 'dblink_open', 'dblink_fetch', 'dblink_send_query', 'dblink_get_result'],
  ...['query_to_xml', 'query_to_xmlschema', 'query_to_xml_and_xmlschema', 'cursor_to_xml', 'ts_stat', 'ts_rewrite'],
  ...['table', 'schema', 'database'].flatMap((source) => [`${source}_to_xml`, `${source}_to_xml_and_xmlschema`]),
  ...['pg_import_system_collations', 'pg_extension_config_dump', 'brin_summarize_new_values', 'gin_clean_pending_list'],
  ...['brin_summarize_range', 'brin_desummarize_range', 'pg_replication_origin_create', 'pg_replication_origin_drop'],
];

/** The same by oid, for the FunctionCall message (pg_proc.dat; built-in oids never change). */
export const LARGE_OBJECT_OIDS: ReadonlySet<number> = new Set([715, 957, 964, 3460, 3457, 764, 767, 955, 1004, 3172]);

/** Names as hashes, the form in which the lexer meets them. */
export interface NameHashes {
  readonly volatile: ReadonlySet<number>;
  readonly tainted: ReadonlySet<number>;
  /** Not hashed, because the lexer skips operators. */
  readonly operators: readonly string[];
  /** Functions that need the parser's look. */
  readonly unsupported: ReadonlySet<number>;
  /** Relations, all of them tainted, that do. */
  readonly locking: ReadonlySet<number>;
}

const NONE: ReadonlySet<number> = new Set();

/** `followLocks`: advisory locks are the cluster's. */
export function hashNames(names: SafetyNames, followLocks = false): NameHashes {
  const hidden = names.hiddenAdvisory;
  const advisory = followLocks ? [...LOCK_FUNCTIONS, ...(hidden?.functions ?? [])] : [];
  return {
    volatile: new Set([...names.volatileNames, ...EFFECTFUL_FUNCTIONS].map(hashName)),
    // The catalog's names do not include temporary functions, but each call of one names their schema.
    tainted: new Set([...names.taintedRelations, ...(names.volatileTypes ?? []), 'pg_temp'].map(hashName)),
    operators: [...(names.volatileOperators ?? [])],
    unsupported: new Set([...advisory, ...(names.migrating ?? []).map(({ name }) => name)].map(hashName)),
    locking: followLocks && hidden !== undefined ? new Set([...hidden.relations].map(hashName)) : NONE,
  };
}
