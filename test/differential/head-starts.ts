import { headStartsOf } from '../support/head-starts.ts';
import type { RunningCluster } from '../support/running-cluster.ts';
import { SESSIONS, type Program, type Request } from './program.ts';
import type { Disturbance, Target } from './target.ts';

interface Totals {
  /** The replays of clients' commits. The proxy's own transactions, such as those for sequences, are not counted. */
  replays: number;
  /** The replays that have continued a head start. */
  used: number;
}

/** A request that defines what a later transaction calls. A schema change never has a head start. */
const isDefinition = (request: Request): boolean =>
  'query' in request &&
  /^CREATE (OR REPLACE|(TEMP )?VIEW v|OPERATOR|DOMAIN|(TEMP )?TABLE e|(CONSTRAINT )?TRIGGER)/.test(request.query);

/**
 * Returns a target that counts the replays of the programs' transactions, without those that set a program up. The
 * cluster must have no workers, because they report their counts late.
 */
export function countingHeadStarts(cluster: RunningCluster, direct: Target): Target & { readonly totals: Totals } {
  const totals = { replays: 0, used: 0 };

  async function read(): Promise<Totals> {
    const sum = async (count: (node: number) => Promise<number>): Promise<number> =>
      (await Promise.all(SESSIONS.map(count))).reduce((a, b) => a + b);
    const [commits, used] = await Promise.all([
      sum((node) => cluster.intercepted(node, 'committed')),
      sum(async (node) => (await headStartsOf(cluster, node)).used),
    ]);
    return { replays: commits * (SESSIONS.length - 1), used };
  }

  function disturbanceOf(program: Program): Disturbance {
    const requests = program.flatMap((step) => step.requests);
    let last: { readonly request: Request | undefined; readonly before: Totals } | undefined;
    const count = async (): Promise<void> => {
      const now = await read();
      if (last?.request !== undefined && !isDefinition(last.request)) {
        totals.replays += now.replays - last.before.replays;
        totals.used += now.used - last.before.used;
      }
      last = { request: requests.shift(), before: now };
    };
    return { beforeRequest: count, end: count };
  }

  return { ...direct, totals, faults: { listener: direct.uri(2), disturbanceOf, explains: () => false } };
}
