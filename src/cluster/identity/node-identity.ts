import type { Founders, VoterState } from '../../consensus/core/voting-right.ts';
import type { FoundPostgres } from '../../replication/postgres-identity.ts';
import type { LogIndex, Lsn, NodeId } from '../../runtime/ids.ts';
import {
  IdentityFile,
  knownLogs,
  validateLog,
  validatePostgres,
  voterStateOf,
  newIdentity,
  type Identity,
  type Refusal,
} from './identity.ts';
import type { PeerLogRecords } from './peer-logs.ts';

/** The PostgreSQL server or the decision log does not match this node's identity. */
export class IdentityError extends Error {
  override readonly name = 'IdentityError';
  readonly code: Refusal['code'];

  constructor({ code, reason }: Refusal) {
    super(`${reason} (docs/how-to/reclone.md: ${code})`);
    this.code = code;
  }
}

/** Throws IdentityError if `data_dir` belongs to another node or cluster. */
export function refuseForeignLog(own: Identity, cluster: string, node: NodeId): void {
  if (own.cluster === cluster && own.node === node) return;
  const reason = `data_dir belongs to node ${own.node} of cluster "${own.cluster}"`;
  throw new IdentityError({ code: own.cluster === cluster ? 'other-node' : 'other-cluster', reason });
}

/**
 * Checks that a running node's decision log and PostgreSQL server are the ones that identity.json describes, and saves
 * their current positions in that file.
 */
export class NodeIdentity {
  readonly #file: IdentityFile;
  readonly #isNew: boolean;
  #own: Identity;
  /**
   * True once it is certain that the current decision log does not replace a lost one. That is the case if PostgreSQL
   * stores the current log's name, or has never been part of a cluster.
   */
  #confirmed = false;

  constructor(directory: string, cluster: string, node: NodeId) {
    this.#file = new IdentityFile(directory);
    this.#isNew = this.#file.current === undefined;
    this.#own = this.#file.current ?? newIdentity(cluster, node);
    refuseForeignLog(this.#own, cluster, node);
  }

  /** The values to store in multimaster.membership, which mark the server as this node's. */
  get mark(): { readonly cluster: string; readonly node: NodeId; readonly log: string } {
    const { cluster, node, log } = this.#own;
    return { cluster, node, log };
  }

  /**
   * Whether the decision log may be used, especially for voting. An empty `data_dir` can mean a new node or a lost log,
   * and only PostgreSQL can show which. A new log is therefore not used until the server has been checked.
   */
  get mayVote(): boolean {
    return this.#own.postgres !== null || this.#confirmed;
  }

  /** Whether identity.json names a PostgreSQL server as this node's. */
  get hasPostgres(): boolean {
    return this.#own.postgres !== null;
  }

  /** Whether the server may have been rolled back together with a lost decision log; see `Identity.data`. */
  get doubtsData(): boolean {
    return this.#own.data !== undefined;
  }

  /** Whether `data_dir` is a copy whose log the other voters have yet to confirm. */
  get isCopy(): boolean {
    return this.#own.isCopy === true;
  }

  async persistConfirmation(): Promise<void> {
    await this.#save({ ...this.#own, isCopy: undefined });
  }

  get isFirstCatchUp(): boolean {
    return this.#own.isFirstCatchUp === true;
  }

  /**
   * Whether this node's log and server are among those that have founded the cluster. Undefined until the node has its
   * voting right. `pgmm adopt` ends the first catch-up, so a server that takes the adopted one's place is no founder.
   */
  get origin(): 'founded' | 'joined' | undefined {
    const { voice } = this.#own;
    if (!this.isFirstCatchUp) return 'joined';
    if (!voice.counts) return undefined;
    return voice.founders === null ? 'joined' : 'founded';
  }

  get founding(): Identity['founding'] {
    return this.#own.founding;
  }

  get knownLogs(): readonly string[] {
    return knownLogs(this.#own);
  }

  async persistFounding(founding: NonNullable<Identity['founding']>): Promise<void> {
    await this.#save({ ...this.#own, founding });
  }

  /** Records whether catch-up has shown the server to have all of this node's commits. The first result is final. */
  async settleData(isCurrent: boolean): Promise<void> {
    if (this.#own.data === 'unconfirmed') await this.#save({ ...this.#own, data: isCurrent ? undefined : 'outdated' });
    if (isCurrent && this.isFirstCatchUp) await this.#save({ ...this.#own, isFirstCatchUp: undefined });
  }

  logRefusal(lastIndex: LogIndex, isNew: boolean): Refusal | undefined {
    return validateLog(this.#own, lastIndex, isNew);
  }

  /** The name of the decision log, and whether this node may vote with it. */
  get voterState(): VoterState {
    return voterStateOf(this.#own);
  }

  /** The names and positions of the peers' logs, as last persisted. */
  get peers(): PeerLogRecords | undefined {
    return this.#own.peers;
  }

  /**
   * Saves a peer's report that this node's decision log has lost entries up to index `had`, so that the next start
   * refuses to use the log. Returns false if that is already on disk. If the write fails, the peer's next report
   * retries it.
   */
  async persistRegression(had: LogIndex): Promise<boolean> {
    if (had <= (this.#file.current?.decided ?? 0)) return false;
    await this.#save({ ...this.#own, decided: Math.max(this.#own.decided, had) as LogIndex });
    return true;
  }

  /** Records that this node has its voting right. Resolves when the record is durable. */
  async persistVotingRight(founders: Founders | null): Promise<void> {
    await this.#save({ ...this.#own, voice: { counts: true, founders } });
  }

  /**
   * Throws IdentityError if this server must not be used. On success, the caller must store this node's identity
   * (`this.mark`) in multimaster.membership, and then call `adopt`.
   */
  async validate(found: FoundPostgres, lastIndex: LogIndex): Promise<void> {
    this.recognize(found);
    const refused = validatePostgres(this.#own, this.#isNew && this.#own.postgres === null, found, lastIndex);
    if (refused !== undefined) throw new IdentityError(refused);
    // Create identity.json before the caller stores the log's name in PostgreSQL. In the other order, a crash in
    // between would make the decision log appear to be lost.
    if (this.#file.current === undefined) await this.#save({ ...this.#own, isFirstCatchUp: true });
  }

  /** Allows voting if the server stores the name of this node's log. Returns whether it does. */
  recognize({ mark }: FoundPostgres): boolean {
    const isOwn = mark?.log === this.#own.log;
    this.#confirmed ||= isOwn;
    return isOwn;
  }

  /** Like `validate`, but also allows voting at once. Meant for a server that stores the identity of no node. */
  async validateNew(found: FoundPostgres, lastIndex: LogIndex): Promise<void> {
    await this.validate(found, lastIndex);
    this.#confirmed = true;
  }

  async adopt(found: FoundPostgres): Promise<void> {
    const { systemIdentifier, timeline, flushed } = found;
    // Do not raise the saved index, because `found.committed` may be too high. An unprepared transaction can advance
    // the replication origin even if it aborts, and `settleLentOrigins` has yet to undo that. `persistPositions` raises
    // the index later.
    const committed = Math.min(found.committed, this.#own.postgres?.committed ?? Infinity) as LogIndex;
    await this.#save({ ...this.#own, postgres: { systemIdentifier, timeline, committed, flushed } });
  }

  /** Saves the positions of the log, the server and the peers if any has changed. Called about once a second. */
  async persistPositions(
    decided: LogIndex,
    committed: LogIndex,
    flushed: Lsn | undefined,
    peers: PeerLogRecords,
  ): Promise<void> {
    const { postgres } = this.#own;
    if (postgres === null) return;
    const next = {
      ...postgres,
      committed: Math.max(postgres.committed, committed) as LogIndex,
      flushed: flushed !== undefined && flushed > postgres.flushed ? flushed : postgres.flushed,
    };
    const updated = { ...this.#own, postgres: next, decided: Math.max(this.#own.decided, decided) as LogIndex, peers };
    // Compare with the file instead of `#own`, because the last save may have failed.
    const saved = this.#file.current;
    const isSame =
      next.committed === saved?.postgres?.committed &&
      next.flushed === saved.postgres.flushed &&
      updated.decided === saved.decided &&
      updated.data === saved.data &&
      peers === saved.peers;
    if (!isSame) await this.#save(updated);
  }

  #save(identity: Identity): Promise<void> {
    this.#own = identity;
    return this.#file.save(identity);
  }
}
