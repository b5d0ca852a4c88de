import type { Together } from './bulk/bulk-changes.ts';
import type { RolePipeline } from './role-pipeline.ts';
import type { ReplayRole } from './role.ts';
import type { SchemaRename } from './schema-names.ts';
import type { TableCache } from './statements.ts';
import type { WaivedChecks } from './waived-checks.ts';

/** A schema statement of the origin. */
export interface ReplayedDdl {
  /** What to run in its place. */
  readonly statements: readonly string[];
  readonly renamed: SchemaRename | undefined;
  /** Row changes that come before the end of the statement may be its own; see ExtensionScripts. */
  readonly runsScript: boolean;
}

export interface ReplayContext {
  /** Sends every statement. */
  readonly role: ReplayRole;
  /** For flow control and results only. */
  readonly pipeline: Pick<RolePipeline, 'full' | 'room' | 'settle' | 'forget'>;
  readonly waived: WaivedChecks;
  readonly cache: TableCache;
  /** Checks a DDL message's signature and gives what to run. Throws a PgError if it isn't genuine. */
  readonly ddl: (content: Buffer, ordinal: number) => ReplayedDdl;
  /** The same for a schema statement inside a function. Also returns the DDL message for this node's WAL. */
  readonly nestedDdl: (body: Buffer, ordinal: number) => ReplayedDdl & { readonly message: Buffer };
  /** The same for a message about sequences. */
  readonly sequences: (content: Buffer) => readonly string[];
  /** What it notifies, when it is committed. */
  readonly notifies: (content: Buffer) => void;
  /** The schema changed within the transaction. */
  readonly schemaChanged: () => void;
  /** Roles may have changed within it. */
  readonly rolesChanged: () => void;
}

/** How a transaction is replayed. */
export interface Manner {
  /** See Attempt.careful. */
  readonly careful: boolean;
  /** It is read piece by piece. */
  readonly large: boolean;
  /** Which changes are carried out many at a time; undefined: it has too few for that. */
  readonly together: Together | undefined;
  /**
   * The log has committed it, so its foreign keys have been validated. This node is catching up, and has no writers.
   */
  readonly isDecided: boolean;
}
