/**
 * What a job may do about the databases of this node beside what PostgreSQL does: they have connections, slots and
 * sessions of this program, which have to go and to come. Databases are called by the names that they have now.
 */
export interface ServerObjects {
  /** Of this node, as the names of its transactions have it. */
  readonly node: number;
  /** What the log calls a database of the cluster; undefined where it is none. */
  keyOf(name: string): string | undefined;
  /** How many transactions clients have prepared in a database, through whichever node. */
  parkedIn(name: string): number;
  /** It keeps what concerns no single database, these jobs among it. */
  isHome(name: string): boolean;
  /**
   * Whether a copy of this database would lack something that the other nodes have in theirs. It can only be made when
   * the copy was dropped there, too; `key` is what the log calls it.
   */
  isIncomplete(template: string, key: string): Promise<boolean>;
  /**
   * A database that was just created belongs to the cluster from now on. Waits for transactions that write, unless it
   * is unwanted meanwhile. Rejects where there is no room for what that takes.
   */
  take(name: string, key: string, isUnwanted: () => boolean): Promise<void>;
  /** Nothing of this program is connected to the database any more, nor will be until `comeBack`. */
  stepAside(name: string): Promise<void>;
  comeBack(name: string): Promise<void>;
  /** It is about to be dropped. `stepAside` came before. */
  forget(name: string): Promise<void>;
  /** Stores the key of a database under its OID, so that the key survives a crash during a rename. */
  recordKey(name: string): Promise<void>;
  /** It has another name now. `stepAside` came before, under the former one. */
  renamed(name: string, newName: string): Promise<void>;
  /** Where a tablespace of this name goes on this node, if the configuration says so. */
  locationOf(tablespace: string): string | undefined;
  /** Makes replays and sessions notice a job's change to the database that the log calls `key`. */
  schemaChanged(key: string): Promise<void>;
  /** Clients that ask for these wait, until this is called without them. */
  hold(names: readonly string[]): void;
  /**
   * Runs a transaction of the proxy's own in the database that the log calls `key`. Like a client it waits while the
   * database is held, and it rejects where that is gone or left then: a node that has stepped aside could not end it.
   */
  ownWrite<T>(key: string, write: () => Promise<T>): Promise<T>;
  /** How many of those are under way in a database. */
  ownWritesIn(name: string): number;
}
