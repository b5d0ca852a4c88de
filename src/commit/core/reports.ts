import type { GidParts } from '../gid.ts';
import type { Gid, NodeId } from '../../runtime/ids.ts';
import type { ErrorReport } from './types.ts';

/** The errors that the commit protocol itself gives to clients. Style: PostgreSQL's "Error Message Style Guide". */

/** Another node's older transaction changed the same data: as a concurrent update on one server. */
export function overruled(winner: Gid, parts: GidParts, table?: string): ErrorReport {
  return {
    sqlstate: '40001',
    message: 'could not serialize access due to concurrent update on another node',
    detail: `Transaction "${winner}" of node ${parts.node} won${table === undefined ? '' : ` on table "${table}"`}.`,
    hint: 'The transaction might succeed if retried.',
  };
}

/** Each transaction of the cycle waits for the next. */
export function deadlock(cycle: readonly Gid[]): ErrorReport {
  const waits = cycle.map((gid, i) => `Transaction "${gid}" waits for "${cycle[(i + 1) % cycle.length]}".`);
  return { sqlstate: '40P01', message: 'deadlock detected', detail: waits.join('\n') };
}

/** The table that `overruled` names. */
export const tableOf = ({ detail = '' }: ErrorReport): string | undefined =>
  / won on table "(.+)"\.$/.exec(detail)?.[1];

/** The node that `overruled` names. */
export function winnerOf({ detail = '' }: ErrorReport): NodeId | undefined {
  const node = /^Transaction "[^"]+" of node (\d+) won/.exec(detail)?.[1];
  return node === undefined ? undefined : (Number(node) as NodeId);
}

/** The coordinator gave the transaction up and nothing more is known. */
export function aborted(gid: Gid): ErrorReport {
  return { sqlstate: '40000', message: 'transaction was rolled back', detail: `Transaction "${gid}".` };
}

/** This node was excluded from the cluster before the transaction was decided: rolled back everywhere. */
export function epochEnded(gid: Gid): ErrorReport {
  return {
    sqlstate: '40001',
    message: 'could not commit: this node left the cluster before the transaction was decided',
    detail: `Transaction "${gid}" was rolled back on every node.`,
    hint: 'The transaction might succeed if retried.',
  };
}

/** PostgreSQL has judged it among those of this server, and another one takes such transactions by now. */
export function notHome(): ErrorReport {
  return {
    sqlstate: '40001',
    message: 'could not serialize access because the write lease has moved to another node',
    hint: 'The transaction might succeed if retried.',
  };
}

/** PostgreSQL can't prepare it, and there is no other node that has. */
export function heldAlone(): ErrorReport {
  return {
    sqlstate: '0A000',
    message: 'cannot commit this transaction while no other data node is available',
    detail:
      'PostgreSQL cannot prepare it, because it ends inside a procedure or has used temporary objects that a ' +
      'function has created.',
    hint: 'Retry when another data node is a member.',
  };
}

/** Not every member voted within commit.decision_timeout, and nothing had been proposed: rolled back. */
export function noMajority(gid: Gid): ErrorReport {
  return {
    sqlstate: '57P03',
    message: 'could not commit: the cluster did not decide in time',
    detail: `Transaction "${gid}" was rolled back on every node.`,
    hint: 'Check that a majority of the nodes is running and that this node can reach them.',
  };
}

/** Nobody but this node has heard of it: rolled back. */
export function notDecoded(gid: Gid): ErrorReport {
  return {
    sqlstate: '57P03',
    message: 'could not commit: the changes of the transaction were not decoded in time',
    detail: `Transaction "${gid}" was rolled back.`,
    hint: 'Check the walsender of this node, in pg_stat_replication and in the logs of PostgreSQL and the proxy.',
  };
}

/** The transaction was proposed and its decision cannot be learned now: it may yet commit, or not. */
export function unknown(gid: Gid): ErrorReport {
  return {
    sqlstate: '08007',
    message: 'the outcome of the transaction is unknown',
    detail: `Transaction "${gid}" was proposed, but this node cannot learn the decision now.`,
    hint: 'Call multimaster.outcome() on any node once a majority of the nodes is reachable.',
  };
}

/** The log commits it, and this node's PostgreSQL, which is not there, has yet to. */
export function notHere(gid: Gid): ErrorReport {
  return {
    sqlstate: '08007',
    message: 'the transaction is not committed on this node yet',
    detail: `Transaction "${gid}" is decided, but the PostgreSQL of this node cannot commit it now.`,
    hint: 'It is committed on every member; multimaster.outcome() on any node confirms that.',
  };
}

/** This node's data may be out of date, and the configuration says that it must not be shown then. */
export function notReadable(reason: string, node: NodeId): ErrorReport {
  return {
    sqlstate: '57P03',
    message: 'cannot read: this node is not a member of the cluster now',
    detail: `Node ${node}: ${reason}`,
    hint: 'Connect to another node, or set reads.outside_cluster to serve if old data is acceptable.',
  };
}

export const NO_LEADER = 'no quorum: this node cannot reach a leader of the decision log';

/** This node takes no writes now. */
export function notWritable(reason: string, node: NodeId): ErrorReport {
  return {
    sqlstate: '57P03',
    message: 'cannot write: this node is not a member of the cluster now',
    detail: `Node ${node}: ${reason}`,
    hint:
      'Writes resume when a majority of the nodes is reachable and this node has caught up.' +
      (reason.startsWith(NO_LEADER) ? ' If the majority is lost permanently, see "pgmm force-quorum --dry-run".' : ''),
  };
}

// ---- a client's own two-phase commit

export function nameInUse(name: string): ErrorReport {
  return { sqlstate: '42710', message: `transaction identifier "${name}" is already in use` };
}

export function notPrepared(name: string): ErrorReport {
  return { sqlstate: '42704', message: `prepared transaction with identifier "${name}" does not exist` };
}

/** A parked transaction gives way to nobody, whatever their priorities. */
export function lostToParked(winner: Gid, table?: string): ErrorReport {
  return {
    sqlstate: '40001',
    message: 'could not serialize access due to a prepared transaction',
    detail: `Prepared transaction "${winner}" won${table === undefined ? '' : ` on table "${table}"`}.`,
    hint: 'The transaction might succeed if retried after COMMIT PREPARED or ROLLBACK PREPARED: see pg_prepared_xacts.',
  };
}

/** No member has the changes and locks of a parked transaction. */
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

/** COMMIT PREPARED or ROLLBACK PREPARED was proposed, and not seen to be carried out in time. */
export function endUnknown(name: string, gid: Gid): ErrorReport {
  return {
    sqlstate: '08007',
    message: `the outcome of prepared transaction "${name}" is unknown`,
    detail: `The end of transaction "${gid}" was proposed, but this node has not applied it yet.`,
    hint: 'Repeat the statement on any node while pg_prepared_xacts shows the transaction.',
  };
}
