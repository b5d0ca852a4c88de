import type { Batching } from './bulk/bulk-changes.ts';
import type { NewTypes } from './schema/new-types.ts';
import type { RolePipeline } from './roles/role-pipeline.ts';
import type { ReplayRole } from './roles/role.ts';
import type { SchemaRename } from '../../sql/schema/replay-facts.ts';
import type { TableCache } from './rows/statements.ts';
import type { WaivedChecks } from './rows/waived-checks.ts';

/** A schema statement of the origin. */
export interface ReplayedDdl {
  /** The statements to run on this node. */
  readonly statements: readonly string[];
  readonly renamed: SchemaRename | undefined;
  /** True if the statement runs an extension's script, whose row changes must be skipped; see ExtensionScripts. */
  readonly runsScript: boolean;
  /** True if `statements` record their effects; see StatementEffects. */
  readonly recordsEffects?: boolean;
  /** True if the statement needs no replay in case it did nothing on the origin. */
  readonly isSkippable?: boolean;
}

export interface ReplayContext {
  /** All statements must be sent through this object, which chooses the role that runs them. */
  readonly role: ReplayRole;
  /** The pipeline is exposed only for backpressure and results, not for sending statements. */
  readonly pipeline: Pick<RolePipeline, 'full' | 'room' | 'settle' | 'forget'>;
  readonly waived: WaivedChecks;
  readonly cache: TableCache;
  readonly types: NewTypes;
  /** Verifies a DDL message and returns the statements to run. Rejects with a PgError if the signature is invalid. */
  readonly ddl: (content: Buffer, ordinal: number) => Promise<ReplayedDdl>;
  /**
   * Returns the statements to run for DDL that a function executed, and the DDL message to write to this node's WAL.
   */
  readonly nestedDdl: (body: Buffer, ordinal: number) => Promise<ReplayedDdl & { readonly message: Buffer }>;
  /** Verifies the signature of a message about sequences, and returns the statements to run. */
  readonly sequences: (content: Buffer) => readonly string[];
  /** Receives the notifications to deliver at commit, as one set for each transaction of a group. */
  readonly notifies: (transactions: readonly Set<string>[]) => void;
  /** Called when the transaction has changed the schema. */
  readonly schemaChanged: (mayRename: boolean) => void;
  /** Called when the transaction may have changed roles. */
  readonly rolesChanged: () => void;
  /** Called if the transaction leaves tables for this node to analyze. */
  readonly analyzed: () => void;
}

/** How a transaction is replayed. */
export interface ReplayMode {
  /** True if every result is checked before PREPARE TRANSACTION is sent. */
  readonly careful: boolean;
  /** True if the transaction's changes are fetched in pieces. */
  readonly large: boolean;
  /**
   * Selects the changes that are combined into one statement. Undefined if the transaction is too small for batching.
   */
  readonly batching: Batching | undefined;
  /**
   * True if the decision log has already committed the transaction, so its foreign keys have been validated. This node
   * is then catching up, and has no local writers.
   */
  readonly isDecided: boolean;
}
