import type { ArchiverState } from '../../postgres/archiver.ts';
import { plural } from '../../runtime/plural.ts';
import type { ClusterStatus } from '../status.ts';
import { finding, type Finding } from './finding.ts';
import { fresh } from './observations.ts';

/** pg_stat_archiver counts no failure if the command is empty, hangs, is not found, or is killed. */
const STALL_SECONDS = 120;

const isArchiveFailing = ({ waiting, failedFile, stalledSeconds }: ArchiverState): boolean =>
  waiting > 0 && (failedFile !== null || stalledSeconds >= STALL_SECONDS);

export function diagnoseArchive({ node, observed }: ClusterStatus): Finding[] {
  const state = fresh(observed.archiver);
  if (state === undefined || !isArchiveFailing(state)) return [];
  const { waiting, failedFile, stalledSeconds } = state;
  const found =
    failedFile === null
      ? `Nothing has been archived for ${stalledSeconds} s`
      : `The last attempt to archive ${failedFile} has failed`;
  const explanation =
    `${found}, with ${plural(waiting, 'file')} waiting. A restore cannot reach the present, and pg_wal grows. ` +
    "Check archive_command or archive_library, and the server's log. Never delete files in pg_wal.";
  return [finding('archive-failing', [node], `PostgreSQL on node ${node} does not archive its WAL`, explanation)];
}
