/** A client's address and port, as pg_stat_activity shows them. The port is null if only a load balancer knows it. */
export interface ClientAddress {
  readonly address: string | null;
  readonly port: number | null;
}

/** The means by which a client reaches the sessions of all nodes (docs/internals/activity.md). */
export interface OtherSessions {
  /** Passes a cancel request to the other nodes. Resolves to true if one of them has the session. */
  cancel(pid: number, key: Buffer): Promise<boolean>;
  /** Answers the request that a backend has sent in a notice. The client may have forged it. */
  answer(database: string, pid: number, notice: string): void;
  /** Lets a signal for `formerPid` reach a backend, whose session a router has moved here. Undefined ends that. */
  setFormerPid(pid: number, formerPid: number | undefined): void;
  /** Records the address of a backend's client. Undefined forgets it. */
  setAddress(pid: number, address: ClientAddress | undefined): void;
}
