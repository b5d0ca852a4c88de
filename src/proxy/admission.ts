import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Refusal } from '../cluster/identity/identity.ts';
import { IdentityError, type NodeIdentity } from '../cluster/identity/node-identity.ts';
import { connect } from '../postgres/connect.ts';
import { REQUEST_FILE } from '../features/reclone/recloner.ts';
import type { Config } from '../config/schema.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import type { ServerCheck } from '../replication/databases/database-options.ts';
import { MissingDatabase } from '../replication/databases/known-databases.ts';
import { maintenanceDatabase } from '../features/reclone/logical-copy/names.ts';
import {
  isUntouched,
  markPostgres,
  readPostgresIdentity,
  refuseUntestedServer,
} from '../replication/postgres-identity.ts';
import { PgError } from '../runtime/errors.ts';
import type { LogIndex } from '../runtime/ids.ts';
import { AwaitsCopy } from '../replication/databases/connector.ts';

export interface AdmissionParts {
  readonly identity: NodeIdentity;
  /** The reason why the decision log on disk must not be used, if any. */
  readonly logRefusal: Refusal | undefined;
  /** Returns the index of the last log entry on disk. */
  readonly lastIndex: () => LogIndex;
  /**
   * Called after each check of the server's identity. If the check has confirmed that the decision log is this node's,
   * the node can start voting.
   */
  readonly onChecked: () => void;
}

/**
 * Checks that the local PostgreSQL server holds this node's data before the proxy uses it. The result also determines
 * whether this node may vote.
 */
export class ServerAdmission implements ServerCheck {
  readonly #config: Config;
  readonly #parts: AdmissionParts;
  /** Whether the last check found that no proxy has ever used this server. */
  #isNewServer = false;
  #isAdopted = false;

  constructor(config: Config, parts: AdmissionParts) {
    this.#config = config;
    this.#parts = parts;
  }

  /**
   * The error for connecting clients while this node is fenced or waits for its first copy of the data. Without it, a
   * client of a new node would read an empty database, or get 3D000, after which libpq does not try the next host.
   */
  get refusal(): PgError | undefined {
    const { node, dataDir } = this.#config;
    if (this.#parts.logRefusal?.code === 'superseded')
      return new PgError('57P03', 'the database system is not accepting connections', {
        severity: 'FATAL',
        detail: `Node ${node} is fenced: the cluster has continued without it.`,
        hint: 'Connect to another node.',
      });
    if (this.#isAdopted || !existsSync(join(dataDir, REQUEST_FILE))) return undefined;
    return new PgError('57P03', 'the database system is not yet accepting connections', {
      severity: 'FATAL',
      detail: `Node ${node} waits for a copy of another node's data.`,
      hint: 'Connect to another node.',
    });
  }

  async examine(client: ControlClient): Promise<void> {
    const { identity, logRefusal, lastIndex, onChecked } = this.#parts;
    if (logRefusal !== undefined) throw new IdentityError(logRefusal);
    await refuseUntestedServer(client, this.#config.postgres);
    try {
      await identity.validate(await readPostgresIdentity(client), lastIndex());
    } finally {
      // Let this node take part in Raft even if the check failed. The check fails, for example, if PostgreSQL has
      // committed entries that this node's log lacks. Raft fixes that by fetching those entries from the other nodes.
      onChecked();
    }
  }

  async adopt(client: ControlClient): Promise<void> {
    const { identity, onChecked } = this.#parts;
    await markPostgres(client, identity.mark);
    await identity.adopt(await readPostgresIdentity(client));
    this.#isAdopted = true;
    onChecked();
  }

  /**
   * Calls `read`, which lists the server's databases. Throws AwaitsCopy if the server still waits for its first copy of
   * the data.
   *
   * If `read` fails because a new server lacks a database, this node may still vote in Raft's elections. Otherwise it
   * could wait forever: it cannot get a copy without a leader, and electing a leader may require its vote.
   */
  async readDatabases<T>(read: () => Promise<T>): Promise<T> {
    if (await this.#awaitsCopy()) throw new AwaitsCopy();
    try {
      return await read();
    } catch (error) {
      if (error instanceof MissingDatabase) await this.#checkNewServer();
      throw error;
    }
  }

  /**
   * Whether the server is new and a copy of the data has been requested for it. Such a node must not become a member,
   * because its data differs from the cluster's until the copy is installed.
   */
  async #awaitsCopy(): Promise<boolean> {
    const { identity } = this.#parts;
    if (identity.hasPostgres || !existsSync(join(this.#config.dataDir, REQUEST_FILE))) return false;
    if (!this.#isNewServer) await this.#checkNewServer();
    return this.#isNewServer;
  }

  async #checkNewServer(): Promise<void> {
    const { identity, logRefusal, lastIndex, onChecked } = this.#parts;
    if (identity.mayVote) return;
    if (logRefusal !== undefined) throw new IdentityError(logRefusal);
    const { databases, postgres } = this.#config;
    const client = await connect(this.#config, maintenanceDatabase(databases, postgres.database), 'pgmm identity');
    try {
      await refuseUntestedServer(client, this.#config.postgres);
      this.#isNewServer = await isUntouched(client);
      if (this.#isNewServer) await identity.validateNew(await readPostgresIdentity(client), lastIndex());
    } finally {
      await client.end();
    }
    onChecked();
  }
}
