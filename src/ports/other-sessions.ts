/** The means by which a client reaches the sessions of all nodes (docs/internals/activity.md). */
export interface OtherSessions {
  /** Passes a cancel request to the other nodes. Resolves to true if one of them has the session. */
  cancel(pid: number, key: Buffer): Promise<boolean>;
  /** Answers the request that a backend has sent in a notice. The client may have forged it. */
  answer(database: string, pid: number, notice: string): void;
  /** Lets a signal for `formerPid` reach a backend, whose session a router has moved here. Undefined ends that. */
  setFormerPid(pid: number, formerPid: number | undefined): void;
}
