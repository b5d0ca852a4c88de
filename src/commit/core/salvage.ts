import type { Gid, LogIndex } from '../../runtime/ids.ts';
import { gidsIn } from './commit-queue.ts';
import type { ClientPrepared } from './client-prepared.ts';
import type { LogEntry } from './types.ts';

/** The state on a surviving node's disk after its cluster has lost the majority. */
export interface Survivor {
  /** The decision log after its snapshot, including entries that may not be decided. */
  readonly entries: readonly LogEntry[];
  /** The client-prepared transactions in the log's snapshot. */
  readonly clientPrepared: readonly Pick<ClientPrepared, 'gid' | 'name'>[];
  /** The last entry that the node knew to be decided. */
  readonly decided: LogIndex;
  /** Whether the node's PostgreSQL has committed all transactions of this entry. */
  readonly hasCommitted: (index: LogIndex) => boolean;
  readonly prepared: readonly Gid[];
}

export interface Resolution {
  readonly gid: Gid;
  /** `lost`: the log commits the transaction, but its changes are not on this node. */
  readonly action: 'commit' | 'roll back' | 'lost';
  /** Whether the lost nodes may have decided differently, and reported that outcome to a client. */
  readonly isInDoubt: boolean;
  /** The index of the transaction's COMMIT entry. */
  readonly index?: LogIndex;
  /** The identifier from the client's own PREPARE TRANSACTION, if this is a client-prepared transaction. */
  readonly name?: string | undefined;
}

/**
 * Decides every unfinished transaction of a surviving node, in log order. While this node was a member, no transaction
 * could commit without being prepared here. Every commit that a client saw in that time is therefore either committed
 * here already, or listed in the result.
 */
export function planSalvage({ entries, clientPrepared, decided, hasCommitted, prepared }: Survivor): Resolution[] {
  const open = new Set(prepared);
  const names = new Map(clientPrepared.map(({ gid, name }) => [gid, name]));
  const plan: Resolution[] = [];
  for (const { index, command } of entries) {
    const isInDoubt = index > decided;
    if (command?.type === 'park') names.set(command.gid, command.name);
    if (command?.type === 'rollback' && open.delete(command.gid))
      plan.push({ gid: command.gid, action: 'roll back', isInDoubt });
    if (command?.type !== 'commit') continue;
    const here = gidsIn(command).filter((gid) => open.delete(gid));
    // A delayed message from the origin can make this node prepare a transaction that it has already committed. Roll
    // back such a duplicate.
    if (hasCommitted(index)) plan.push(...here.map((gid) => ({ gid, action: 'roll back' as const, isInDoubt: false })));
    else if (here.length === 0) plan.push({ gid: command.gid, action: 'lost', isInDoubt, index });
    else plan.push(...here.map((gid) => ({ gid, action: 'commit' as const, isInDoubt, index })));
  }
  for (const gid of open) plan.push({ gid, action: 'roll back', isInDoubt: true, name: names.get(gid) });
  return plan;
}
