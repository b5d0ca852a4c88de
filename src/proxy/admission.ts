import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Refusal } from '../cluster/identity/identity.ts';
import { IdentityError, type NodeIdentity } from '../cluster/identity/node-identity.ts';
import { connect } from '../postgres/connect.ts';
import { REQUEST_FILE } from '../reclone/recloner.ts';
import type { Config } from '../config/schema.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import type { ServerCheck } from '../replication/database-replica.ts';
import { MissingDatabase } from '../replication/databases/known-databases.ts';
import { maintenanceDatabase } from '../reclone/logical-copy/names.ts';
import { isUntouched, markPostgres, readPostgresIdentity } from '../replication/postgres-identity.ts';
import { PgError } from '../runtime/errors.ts';
import type { LogIndex } from '../runtime/ids.ts';
import { AwaitsCopy } from '../replication/databases/connector.ts';

export interface AdmissionParts {
  readonly identity: NodeIdentity;
  /** Why the log on disk must not be used. */
  readonly logRefusal: Refusal | undefined;
  /** The last entry of the log that is on disk. */
  readonly lastIndex: () => LogIndex;
  /** More may be known of whose log this is. */
  readonly judged: () => void;
}

/** Which PostgreSQL may be used, and with it whether this node may vote. */
export class ServerAdmission implements ServerCheck {
  readonly #config: Config;
  readonly #parts: AdmissionParts;
  /** No proxy has ever used this server, as far as it was asked. */
  #isBare = false;
  #isAdopted = false;

  constructor(config: Config, parts: AdmissionParts) {
    this.#config = config;
    this.#parts = parts;
  }

  /**
   * What a client is told while the server waits for its first data. It would read an empty database otherwise, or get
   * 3D000, after which libpq tries no other host.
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
    const { identity, logRefusal, lastIndex, judged } = this.#parts;
    if (logRefusal !== undefined) throw new IdentityError(logRefusal);
    try {
      await identity.examine(await readPostgresIdentity(client), lastIndex());
    } finally {
      // A PostgreSQL that is ahead of its log can be used when the log has come in from the others.
      judged();
    }
  }

  async adopt(client: ControlClient): Promise<void> {
    const { identity, judged } = this.#parts;
    await markPostgres(client, identity.mark);
    await identity.adopt(await readPostgresIdentity(client));
    this.#isAdopted = true;
    judged();
  }

  /**
   * Gives what `read` does. Where that misses a database, the node votes all the same if its server is a new one:
   * without a leader it could not take a copy of another node's data, which may be what it needs.
   */
  async unlessMissing<T>(read: () => Promise<T>): Promise<T> {
    if (await this.#awaitsCopy()) throw new AwaitsCopy();
    try {
      return await read();
    } catch (error) {
      if (error instanceof MissingDatabase) await this.#examineBare();
      throw error;
    }
  }

  /**
   * What a new server has is not the cluster's: as a member it would differ from the others until the copy is there.
   */
  async #awaitsCopy(): Promise<boolean> {
    const { identity } = this.#parts;
    if (identity.hasPostgres || !existsSync(join(this.#config.dataDir, REQUEST_FILE))) return false;
    if (!this.#isBare) await this.#examineBare();
    return this.#isBare;
  }

  async #examineBare(): Promise<void> {
    const { identity, logRefusal, lastIndex, judged } = this.#parts;
    if (identity.mayVote) return;
    if (logRefusal !== undefined) throw new IdentityError(logRefusal);
    const { databases, postgres } = this.#config;
    const client = await connect(this.#config, maintenanceDatabase(databases, postgres.database), 'pgmm identity');
    try {
      this.#isBare = await isUntouched(client);
      if (this.#isBare) await identity.examineNew(await readPostgresIdentity(client), lastIndex());
    } finally {
      await client.end();
    }
    judged();
  }
}
