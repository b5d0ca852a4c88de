import { setTimeout as sleep } from 'node:timers/promises';
import { STATUS_INTERVAL } from '../wire/router-messages.ts';
import type { Endpoint, Members } from './core/members.ts';
import { isTransient, logIn, type Credentials, type Upstream } from './login.ts';
import { conditionOf, reasonOf } from './monitor.ts';
import type { NodeTls } from './node-connection.ts';

/** No node could take the session. The message has a sentence for each, and `cause` is the last error. */
export class NoNode extends Error {
  override readonly name = 'NoNode';
}

export interface Search<Result> {
  readonly credentials: Credentials;
  /** Returns the nodes to try, in order. */
  readonly candidates: () => readonly Endpoint[];
  /** The time, by `performance.now()`, at which the search fails. */
  readonly deadline: number;
  /** Whether to try all nodes again, given the last error, if there was one. */
  readonly persists: (error: unknown) => boolean;
  /** Whether an error makes it useless to try the other nodes. */
  readonly isFinal?: (error: unknown) => boolean;
  readonly signal: AbortSignal;
  /** Prepares the new connection. If this throws, the connection is closed. */
  readonly prepare: (upstream: Upstream) => Promise<Result>;
}

/** Logs in on one node after another, until `prepare` succeeds. Throws NoNode. */
export async function findNode<Result>(
  { members, tls }: { readonly members: Members; readonly tls: NodeTls | undefined },
  search: Search<Result>,
): Promise<Result> {
  const failures = new Map<Endpoint, unknown>();
  const isOver = (): boolean => search.signal.aborted || performance.now() >= search.deadline;
  const mayTry = (endpoint: Endpoint): boolean => isTransient(failures.get(endpoint));
  let cause: unknown;
  for (;;) {
    const candidates = search.candidates();
    for (const endpoint of candidates.filter(mayTry)) {
      if (isOver() || search.isFinal?.(cause) === true) break;
      const abort = new AbortController();
      const wasExcluded = members.isExcluded(endpoint);
      const timer = setInterval(() => {
        if (isOver() || members.isSilent(endpoint) || (!wasExcluded && members.isExcluded(endpoint))) abort.abort();
      }, STATUS_INTERVAL);
      try {
        return await search.prepare(await logIn(endpoint, search.credentials, tls, abort.signal));
      } catch (error) {
        abort.abort();
        failures.set(endpoint, (cause = error));
      } finally {
        clearInterval(timer);
      }
    }
    if (isOver() || !search.persists(cause) || (candidates.length > 0 && !candidates.some(mayTry))) break;
    await sleep(STATUS_INTERVAL / 2);
  }
  const reasons = [...members.endpoints.values()].map(
    (one) => `Node at ${one.name}: ${failures.has(one) ? reasonOf(failures.get(one)) : conditionOf(one)}.`,
  );
  throw new NoNode(reasons.join(' '), { cause });
}
