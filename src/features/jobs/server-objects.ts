/**
 * The operations that a job needs from the proxy in order to create, alter or drop a database. The proxy has its own
 * connections, slots and sessions in each database, which the job must close and reopen.
 *
 * In all methods, `name` is a database's current name, and `key` is its permanent identifier in the decision log.
 */
export interface ServerObjects {
  /** This node's ID, as it appears in gids. */
  readonly node: number;
  /** Returns a database's identifier in the decision log, or undefined if the database is not part of the cluster. */
  keyOf(name: string): string | undefined;
  /** Returns the number of client-prepared transactions in a database, whichever node they were prepared through. */
  clientPreparedIn(name: string): number;
  /** Whether this is the first database, which stores the server-wide state, including jobs on databases. */
  isFirstDatabase(name: string): boolean;
  /**
   * Whether this node's database `template` lacks changes that it had on the other nodes when they ran CREATE DATABASE
   * from it. `key` identifies the new database. Returns false if the other nodes have since dropped the new database,
   * because its contents then no longer matter.
   */
  isIncomplete(template: string, key: string): Promise<boolean>;
  /** Returns the absent data nodes, or else the followers, that may lack a change of roles in a database's history. */
  nodesMissingRoles(name: string): Promise<readonly number[]>;
  /**
   * Rejects if the server's settings leave no room for this new database. A node that is catching up never rejects,
   * because the others have created the database.
   */
  requireRoomFor(name: string): Promise<void>;
  /**
   * Starts replicating a database that was just created. This waits for running write transactions, unless `isUnwanted`
   * becomes true. Rejects if the server lacks the resources, such as replication slots or connections.
   */
  addDatabase(name: string, key: string, isUnwanted: () => boolean): Promise<void>;
  /** Closes all of the proxy's connections to a database, and opens none until `reconnectTo`. */
  disconnectFrom(name: string): Promise<void>;
  reconnectTo(name: string): Promise<void>;
  /** Unregisters a database that is about to be dropped. Call `disconnectFrom` first. */
  forget(name: string): Promise<void>;
  /**
   * Durably maps a database's OID to its key, the identifier in the decision log. The key can then be found after a
   * crash during a rename, whichever name the database has.
   */
  recordKey(name: string): Promise<void>;
  /** Records the new name of a database. Call `disconnectFrom` first, with the old name. */
  renamed(name: string, newName: string): Promise<void>;
  /** Returns the directory that this node's configuration sets for a tablespace, if any. */
  locationOf(tablespace: string): string | undefined;
  /** Notifies replays and sessions that a job has changed the schema of a database. */
  schemaChanged(key: string): Promise<void>;
  /** Makes new clients of these databases wait. Each call replaces the previous list. */
  blockClients(names: readonly string[]): void;
  /**
   * Runs `write`, one of the proxy's own transactions in a database. If `blockClients` has blocked the database, first
   * waits until it is unblocked. Rejects if by then the database was dropped or the proxy has disconnected from it,
   * because the proxy could not finish the transaction.
   */
  ownWrite<T>(key: string, write: () => Promise<T>): Promise<T>;
  /** Returns the number of `ownWrite` calls in progress in a database. */
  ownWritesIn(name: string): number;
}
