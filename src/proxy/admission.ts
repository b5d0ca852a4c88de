import type { Refusal } from '../cluster/identity/identity.ts';
import { IdentityError, type NodeIdentity } from '../cluster/identity/node-identity.ts';
import { connect } from '../postgres/connect.ts';
import { errorCode } from '../postgres/errors.ts';
import type { Config } from '../config/schema.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import type { ServerCheck } from '../replication/databases/database-options.ts';
import { maintenanceDatabase } from '../features/reclone/logical-copy/names.ts';
import { markPostgres, readPostgresIdentity, refuseUntestedServer } from '../replication/postgres-identity.ts';
import { PgError } from '../runtime/errors.ts';
import type { LogIndex } from '../runtime/ids.ts';
import { AwaitsCopy } from '../replication/databases/connector.ts';
import type { LineageCheck } from './lineage-check.ts';
import { refuseOtherProxy } from './other-proxy.ts';

const NO_SUCH_DATABASE = '3D000';

export interface AdmissionParts {
  readonly identity: NodeIdentity;
  readonly lineage: LineageCheck;
  /** The reason why the decision log on disk must not be used, if any. */
  readonly logRefusal: Refusal | undefined;
  /** Returns why the log cannot be used yet, if `data_dir` may have been rolled back. */
  readonly copyRefusal: () => Refusal | undefined;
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
  /** Whether the last check has not shown that the server's data descends from the cluster's. */
  #lacksLineage = false;
  #isAdopted = false;

  constructor(config: Config, parts: AdmissionParts) {
    this.#config = config;
    this.#parts = parts;
  }

  /**
   * The error for connecting clients while this node is fenced or its server lacks the cluster's data. Without it, a
   * client of a new node would read an empty database, or get 3D000, after which libpq does not try the next host.
   */
  get refusal(): PgError | undefined {
    const { node } = this.#config;
    const { lineage } = this.#parts;
    if (this.#parts.logRefusal?.code === 'superseded')
      return new PgError('57P03', 'the database system is not accepting connections', {
        severity: 'FATAL',
        detail: `Node ${node} is fenced: the cluster has continued without it.`,
        hint: 'Connect to another node.',
      });
    if (this.#isAdopted || !(this.#lacksLineage || lineage.isCopyRequested)) return undefined;
    return new PgError('57P03', 'the database system is not yet accepting connections', {
      severity: 'FATAL',
      detail: lineage.isCopyRequested
        ? `Node ${node} waits for a copy of another node's data.`
        : `The server of node ${node} is not known to have the cluster's data.`,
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
    if (!this.#isAdopted) await refuseOtherProxy(client, this.#config);
    const unconfirmed = this.#parts.copyRefusal();
    if (unconfirmed !== undefined) throw new IdentityError(unconfirmed);
  }

  async adopt(client: ControlClient): Promise<void> {
    const { identity, onChecked } = this.#parts;
    await markPostgres(client, identity.mark);
    await identity.adopt(await readPostgresIdentity(client));
    this.#isAdopted = true;
    onChecked();
  }

  /** Calls `read`, which lists the server's databases. Throws unless the server's data descends from the cluster's. */
  async readDatabases<T>(read: () => Promise<T>): Promise<T> {
    if (!this.#parts.identity.hasPostgres) await this.#checkLineage();
    return read();
  }

  /**
   * The node takes part in Raft meanwhile. Otherwise it could wait forever: it cannot get a copy without a leader, and
   * electing a leader may require its vote.
   */
  async #checkLineage(): Promise<void> {
    const { identity, lineage, logRefusal, lastIndex, onChecked } = this.#parts;
    if (logRefusal !== undefined) throw new IdentityError(logRefusal);
    if (this.#lacksLineage && lineage.isCopyRequested) throw new AwaitsCopy();
    const client = await this.#connect();
    try {
      await refuseUntestedServer(client, this.#config.postgres);
      const found = await readPostgresIdentity(client);
      // `examine` judges every other mark.
      const ancestor = identity.recognize(found) ? found.mark?.ancestor : undefined;
      if (found.mark === undefined) await identity.validateNew(found, lastIndex());
      this.#lacksLineage = found.mark === undefined || ancestor !== undefined;
      onChecked();
      if (found.mark === undefined) await lineage.checkNew(client, found.systemIdentifier);
      else if (ancestor !== undefined) lineage.checkAdopted(ancestor);
      this.#lacksLineage = false;
    } finally {
      await client.end();
    }
  }

  /** Connects to the first database, or to another if a new server lacks it. */
  async #connect(): Promise<ControlClient> {
    const { databases, postgres } = this.#config;
    try {
      return await connect(this.#config, databases[0], 'pgmm identity');
    } catch (error) {
      if (errorCode(error) !== NO_SUCH_DATABASE) throw error;
      return connect(this.#config, maintenanceDatabase(databases, postgres.database), 'pgmm identity');
    }
  }
}
