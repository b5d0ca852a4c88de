import { setTimeout as sleep } from 'node:timers/promises';
import type { ListedBackend } from '../../cluster/messages.ts';
import type { ConnectionLimits, LoggedIn } from '../../ports/logins.ts';
import { PgError } from '../../runtime/errors.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { BackendLists } from './backend-lists.ts';

/** How often, and after how many milliseconds, a client counts again while younger clients are being refused. */
const [RECOUNTS, RECOUNT_DELAY] = [40, 25];

type Standing = 'admitted' | 'contested' | 'refused';

/**
 * As in PostgreSQL, a client is counted before it counts, so no two can take the last place. Of several that exceed the
 * limit together, the younger ones are refused. Clocks affect only that choice.
 */
function standingOf(start: number, counted: readonly ListedBackend[], limit: number): Standing {
  if (counted.length <= limit) return 'admitted';
  return counted.filter((one) => one.start <= start).length <= limit ? 'contested' : 'refused';
}

interface Options {
  readonly lists: Pick<BackendLists, 'here' | 'of'>;
  /** The other members that can be asked. */
  readonly peers: () => readonly NodeId[];
}

/** Returns the error for a client that exceeds a limit in the cluster. A peer that does not answer has no clients. */
export async function checkLimits(
  { lists, peers }: Options,
  { user, database, pid }: LoggedIn,
  limits: ConnectionLimits,
  isMoving: boolean,
): Promise<PgError | undefined> {
  const names = [limits.role === undefined ? '' : user, limits.database === undefined ? '' : database] as const;
  // A router keeps the old connection until the new one is ready. Any client can claim so, and gain this one place.
  const spare = Number(isMoving);
  for (let recounts = 0; ; recounts++) {
    const [here, ...others] = await Promise.all([lists.here(...names), ...peers().map((id) => lists.of(id, ...names))]);
    const start = here.backends.find((one) => one.pid === pid)?.start ?? Infinity;
    const all = [here, ...others].flatMap((list) => list?.backends ?? []);
    const exceeded = [
      { object: `role "${user}"`, limit: limits.role, counted: all.filter(({ isRole }) => isRole) },
      { object: `database "${database}"`, limit: limits.database, counted: all.filter(({ isDatabase }) => isDatabase) },
    ]
      .map(({ object, limit = Infinity, counted }) => ({ object, standing: standingOf(start, counted, limit + spare) }))
      .filter(({ standing }) => standing !== 'admitted');
    if (exceeded.length === 0) return undefined;
    const refused = exceeded.find(({ standing }) => standing === 'refused' || recounts === RECOUNTS);
    if (refused !== undefined)
      return new PgError('53300', `too many connections for ${refused.object}`, { severity: 'FATAL' });
    await sleep(RECOUNT_DELAY);
  }
}
