import type { GidParts } from '../gid.ts';
import type { Gid, NodeId } from '../../runtime/ids.ts';
import type { ErrorReport } from './types.ts';

/** The errors that the commit protocol itself gives to clients. Style: PostgreSQL's "Error Message Style Guide". */

/**
 * The error for a transaction that lost a conflict with another node's transaction. It corresponds to a concurrent
 * update on a single server. `tableOf` and `winnerOf` parse the DETAIL, so its text must not change.
 */
export function lostConflict(winner: Gid, parts: GidParts, table?: string): ErrorReport {
  return {
    sqlstate: '40001',
    message: 'could not serialize access due to concurrent update on another node',
    detail: `Transaction "${winner}" of node ${parts.node} won${table === undefined ? '' : ` on table "${table}"`}.`,
    hint: 'The transaction might succeed if retried.',
  };
}

const SCHEMA_CONFLICT: ErrorReport = {
  sqlstate: '40001',
  message: 'could not serialize access due to a concurrent schema change',
  hint: 'The transaction might succeed if retried.',
};

/** The error for a transaction whose replay has failed, after the schema changed while the transaction was open. */
export const concurrentSchemaChange = ({ message }: ErrorReport): ErrorReport => ({
  ...SCHEMA_CONFLICT,
  detail: `Another node could not replay the transaction: ${message}.`,
});

/** The error for a schema change that has overlapped with another, while a node is absent. */
export const uncheckedSchemaChange = (): ErrorReport => ({
  ...SCHEMA_CONFLICT,
  detail: 'A node that is not a member might be unable to repeat both transactions when it returns.',
});

/** The error for a transaction whose values of a type such as regclass may denote other objects by now. */
export const concurrentRename = (): ErrorReport => ({
  ...SCHEMA_CONFLICT,
  detail: 'The transaction has written a table that stores names of objects, and another has renamed or dropped one.',
});

/** The error for a deadlock in which each transaction of `cycle` waits for the next. */
export function deadlock(cycle: readonly Gid[]): ErrorReport {
  const waits = cycle.map((gid, i) => `Transaction "${gid}" waits for "${cycle[(i + 1) % cycle.length]}".`);
  return { sqlstate: '40P01', message: 'deadlock detected', detail: waits.join('\n') };
}

/** Extracts the table name from a `lostConflict` error. */
export const tableOf = ({ detail = '' }: ErrorReport): string | undefined =>
  / won on table "(.+)"\.$/.exec(detail)?.[1];

/** Extracts the winning node from a `lostConflict` error. */
export function winnerOf({ detail = '' }: ErrorReport): NodeId | undefined {
  const node = /^Transaction "[^"]+" of node (\d+) won/.exec(detail)?.[1];
  return node === undefined ? undefined : (Number(node) as NodeId);
}

/** The error for a transaction that the coordinator aborted, when no more specific reason is known. */
export function aborted(gid: Gid): ErrorReport {
  return { sqlstate: '40000', message: 'transaction was rolled back', detail: `Transaction "${gid}".` };
}

const EPOCH_ENDED = 'could not commit: this node left the cluster before the transaction was decided';
export const isEpochEnded = ({ message }: Pick<ErrorReport, 'message'>): boolean => message === EPOCH_ENDED;

/** The error for a transaction that was rolled back because this node was excluded before the decision. */
export function epochEnded(gid: Gid): ErrorReport {
  return {
    sqlstate: '40001',
    message: EPOCH_ENDED,
    detail: `Transaction "${gid}" was rolled back on every node.`,
    hint: 'The transaction might succeed if retried.',
  };
}

/**
 * The error for a SERIALIZABLE transaction whose node has lost the write lease. PostgreSQL has checked it only against
 * transactions on the same server, not against those of the new lease holder.
 */
export function notLeaseHolder(): ErrorReport {
  return {
    sqlstate: '40001',
    message: 'could not serialize access because the write lease has moved to another node',
    hint: 'The transaction might succeed if retried.',
  };
}

/** The error for an unprepared transaction when there is no other member to keep a durable, prepared copy of it. */
export function unpreparedWithoutPeer(): ErrorReport {
  return {
    sqlstate: '0A000',
    message: 'cannot commit this transaction while no other data node is available',
    detail:
      'PostgreSQL cannot prepare it, because it ends inside a procedure or has used temporary objects that a ' +
      'function has created.',
    hint: 'Retry when another data node is a member.',
  };
}

/** The error for a transaction that was rolled back because it could not be proposed within commit.decision_timeout. */
export function noMajority(gid: Gid): ErrorReport {
  return {
    sqlstate: '57P03',
    message: 'could not commit: the cluster did not decide in time',
    detail: `Transaction "${gid}" was rolled back on every node.`,
    hint: 'Check that a majority of the nodes is running and that this node can reach them.',
  };
}

/** The error for a transaction that was rolled back because it timed out before it was decoded and announced. */
export function notDecoded(gid: Gid): ErrorReport {
  return {
    sqlstate: '57P03',
    message: 'could not commit: the changes of the transaction were not decoded in time',
    detail: `Transaction "${gid}" was rolled back.`,
    hint: 'Check the walsender of this node, in pg_stat_replication and in the logs of PostgreSQL and the proxy.',
  };
}

/** The error for a proposed transaction whose decision this node cannot learn. The transaction may still commit. */
export function unknown(gid: Gid): ErrorReport {
  return {
    sqlstate: '08007',
    message: 'the outcome of the transaction is unknown',
    detail: `Transaction "${gid}" was proposed, but this node cannot learn the decision now.`,
    hint: 'Call multimaster.outcome() on any node once a majority of the nodes is reachable.',
  };
}

/** The error for a transaction that the log has committed, but that this node's PostgreSQL cannot commit at present. */
export function notCommittedLocally(gid: Gid): ErrorReport {
  return {
    sqlstate: '08007',
    message: 'the transaction is not committed on this node yet',
    detail: `Transaction "${gid}" is decided, but the PostgreSQL of this node cannot commit it now.`,
    hint: 'It is committed on every member; multimaster.outcome() on any node confirms that.',
  };
}

/** The error for a read on a node whose data may be stale, if reads.outside_cluster forbids such reads. */
export function notReadable(reason: string, node: NodeId): ErrorReport {
  return {
    sqlstate: '57P03',
    message: 'cannot read: this node is not a member of the cluster now',
    detail: `Node ${node}: ${reason}`,
    hint: 'Connect to another node, or set reads.outside_cluster to serve if old data is acceptable.',
  };
}

export const IS_FOLLOWER = 'it is a follower';

/** The error for a write on a follower, if the statement's own error is unknown. */
export function notWritableOnFollower(node: NodeId): ErrorReport {
  return {
    sqlstate: '25006',
    message: 'cannot write in a read-only transaction',
    detail: `Node ${node} is a follower.`,
    hint: 'Connect to a member of the cluster.',
  };
}

/** The error for a read on a follower whose data may be too old, if reads.outside_cluster forbids such reads. */
export function notReadableOnFollower(reason: string, node: NodeId): ErrorReport {
  return {
    sqlstate: '57P03',
    message: 'cannot read: the data of this follower may be too old',
    detail: `Node ${node}: ${reason}`,
    hint: 'Connect to another node, or set reads.outside_cluster to serve if old data is acceptable.',
  };
}

/** The error for a reader that has blocked the replay on a follower. A hot standby has the same message. */
export const CONFLICT_WITH_REPLAY: ErrorReport = {
  sqlstate: '40001',
  message: 'canceling statement due to conflict with recovery',
  detail: 'The transaction has delayed a replay for longer than follower.max_replay_delay.',
  hint: 'The transaction might succeed if retried.',
};

export const NO_LEADER = 'no quorum: this node cannot reach a leader of the decision log';

/** The error for a write on a node that does not currently accept writes. `cause` is a finding's headline. */
export function notWritable(reason: string, node: NodeId, cause: string): ErrorReport {
  return {
    sqlstate: '57P03',
    message: 'cannot write: this node is not a member of the cluster now',
    detail: `Node ${node}: ${reason}`,
    hint: `${cause}. Try another node. "pgmm status" on node ${node} says what to do.`,
  };
}

export function databaseNotWritable(database: string, reason: string, node: NodeId): ErrorReport {
  return {
    sqlstate: '57P03',
    message: `cannot write: database "${database}" is not ready for replication on this node`,
    detail: `Node ${node}: ${reason}.`,
    hint: `Try another node. "pgmm status" on node ${node} says what to do.`,
  };
}

// ---- client-prepared transactions

export function nameInUse(name: string): ErrorReport {
  return { sqlstate: '42710', message: `transaction identifier "${name}" is already in use` };
}

export function notPrepared(name: string): ErrorReport {
  return { sqlstate: '42704', message: `prepared transaction with identifier "${name}" does not exist` };
}

/** The error for a conflict with a client-prepared transaction, which wins regardless of priority. */
export function lostToClientPrepared(winner: Gid, table?: string): ErrorReport {
  return {
    sqlstate: '40001',
    message: 'could not serialize access due to a prepared transaction',
    detail: `Prepared transaction "${winner}" won${table === undefined ? '' : ` on table "${table}"`}.`,
    hint: 'The transaction might succeed if retried after COMMIT PREPARED or ROLLBACK PREPARED: see pg_prepared_xacts.',
  };
}

/**
 * The error for a commit that is refused because the client-prepared transaction `name` is prepared on no current
 * member. `holders` lists the absent nodes that have it.
 */
export function holdersAway(name: string, holders: readonly NodeId[]): ErrorReport {
  const message = `could not commit: no member of the cluster has prepared transaction "${name}"`;
  if (holders.length === 0) {
    const detail = 'The data of every node that had it was replaced by a copy.';
    return { sqlstate: '55000', message, detail, hint: 'End it with ROLLBACK PREPARED.' };
  }
  return {
    sqlstate: '57P03',
    message,
    detail: `Nodes that have it: ${holders.join(', ')}.`,
    hint: 'Bring one of these nodes back, or end the transaction with ROLLBACK PREPARED.',
  };
}

/** The error for a COMMIT PREPARED or ROLLBACK PREPARED that was proposed, but not applied on this node in time. */
export function endUnknown(name: string, gid: Gid): ErrorReport {
  return {
    sqlstate: '08007',
    message: `the outcome of prepared transaction "${name}" is unknown`,
    detail: `The end of transaction "${gid}" was proposed, but this node has not applied it yet.`,
    hint: 'Repeat the statement on any node while pg_prepared_xacts shows the transaction.',
  };
}
