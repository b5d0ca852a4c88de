/** Before protocol 7 a node asks the leader for the lease, not its holder. Before protocol 4 it cannot ask at all. */
import { isLeaseMove } from '../../../../commit/core/lease-holder.ts';
import { LEASE_TIMES } from '../../../../commit/core/lease-times.ts';
import type { LogCommand } from '../../../../commit/core/types.ts';
import { PgError } from '../../../../runtime/errors.ts';
import type { NodeId } from '../../../../runtime/ids.ts';

/** The leader's limit on how often such requests move the lease. */
export class DirectRequests {
  #movedAt = -Infinity;
  #usedAt = -Infinity;

  onAppend(command: LogCommand, now: number): void {
    if (isLeaseMove(command)) this.#movedAt = now;
    else if (command.type === 'commit' && command.serializable !== undefined) this.#usedAt = now;
  }

  mayMoveLease(now: number): boolean {
    const { shortestDirectTerm, busyDirectTerm } = LEASE_TIMES;
    const isBusy = now - this.#usedAt < shortestDirectTerm;
    return now - this.#movedAt >= (isBusy ? busyDirectTerm : shortestDirectTerm);
  }
}

export function immovableLease(leaseHolder: NodeId): PgError {
  return new PgError('0A000', `SERIALIZABLE transactions that write must run on node ${leaseHolder}`, {
    detail: 'Some proxy runs an earlier version, with which the write lease cannot move.',
    hint: `Connect to node ${leaseHolder}, or use REPEATABLE READ, which works on all nodes.`,
  });
}
