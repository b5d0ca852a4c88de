// Receives the notices by which a backend reports each advisory lock that it takes
// (catalog/sql/locks/lock-reports.sql). The proxy predicts from names which statements lock. The reports show what has
// happened, so that a lock that the cluster never confirms fails its transaction.

import { PgError } from '../../../runtime/errors.ts';
import { PassSegment } from '../../backend/segments.ts';
import { refused, type Context } from '../../context.ts';
import { untrackedError } from './unforeseen.ts';

/** Limits the memory for a loop that takes and releases locks, which PostgreSQL's lock table does not limit. */
const MAX_UNCONFIRMED = 200_000;

const TOO_MANY = refused(
  `a statement cannot take more than ${MAX_UNCONFIRMED} advisory locks in a coordinated database`,
  'Divide the work among several transactions.',
);

/** Handles a notice with the SQLSTATE `ADVISORY_LOCK_NOTICE`. */
export function onLockReport(context: Context, notice: string, stack: string): void {
  const { advisory } = context;
  const lock = advisory.reader.read(notice, stack);
  if (lock !== undefined) context.router?.tookLock(lock.isOfSession);
  if (lock === undefined || advisory.has(lock) || !context.classifier.followsLocks) return;
  if (advisory.isTracking && advisory.unconfirmedCount < MAX_UNCONFIRMED) return advisory.reported(lock);
  const error = advisory.isTracking ? TOO_MANY : untrackedError(context, lock);
  const segment = context.link.queue.at(0);
  // An autocommit read commits without the proxy, so only the end of its session can fail it.
  if (segment instanceof PassSegment && segment.implicit)
    return context.onLost(new PgError(error.sqlstate, error.message, { severity: 'FATAL', hint: error.hint }));
  if (lock.isOfSession) advisory.disown([lock]);
  context.fail(error);
}
