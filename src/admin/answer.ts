import { diagnose } from './diagnosis/diagnose.ts';
import { serverState } from './diagnosis/server.ts';
import { asParagraph } from './diagnosis/text.ts';
import type { ClusterEvent } from './events.ts';
import type { Totals } from './metrics.ts';
import type { ClusterStatus, StatusAnswer } from './status.ts';
import { headcount } from './votes.ts';

/** The maximum number of in-doubt transactions that `/status?brief` lists. */
const MAX_BRIEF_IN_DOUBT = 20;

/**
 * Builds the response to `/status`. With `brief`, the lists that grow with the work in progress are shortened or
 * omitted, because a node that is catching up can have many thousands of transactions to commit.
 */
export function buildStatusResponse(
  status: ClusterStatus,
  more: { readonly events: readonly ClusterEvent[]; readonly totals: Totals },
  brief: boolean,
): StatusAnswer {
  const undecided = status.inDoubt.filter(({ state }) => state !== 'decided');
  const counts = { undecided: undecided.length, decided: status.inDoubt.length - undecided.length };
  const findings = diagnose(status);
  const advice = findings.map(asParagraph);
  const answer = {
    ...status,
    findings,
    advice,
    serverState: serverState(status),
    headcount: headcount(status),
    inDoubtCounts: counts,
    ...more,
  };
  if (!brief) return answer;
  return {
    ...answer,
    advisoryLocks: [],
    inDoubt: undecided.sort((a, b) => b.ageMs - a.ageMs).slice(0, MAX_BRIEF_IN_DOUBT),
  };
}
