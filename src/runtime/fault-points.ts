import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';

/**
 * The steps of the commit protocol at which a test can kill a process, grouped by the role of the node. At a `sent`
 * point the message has been handed to the kernel; at a `before-send` point it has not.
 */
export const FAULT_POINTS = {
  coordinator: [
    'prepare.before-send',
    'prepare.answered',
    'changes.decoded',
    'announce.sent',
    'vote.received',
    'proposal.before-send',
    'proposal.sent',
    'decision.received',
    'commit.before-send',
    'commit.answered',
    'answer.before-send',
  ],
  participant: [
    'announce.received',
    'replay.prepared',
    'vote.sent',
    'decision.received',
    'commit.before-send',
    'commit.answered',
  ],
  leader: ['proposal.received', 'entry.appended', 'entry.durable', 'entry.committed'],
} as const;

/** The steps of a head start, which only a large transaction reaches. */
export const HEAD_START_POINTS = [
  'coordinator.head-start.offered',
  'coordinator.head-start.named',
  'participant.head-start.replayed',
  'participant.head-start.adopted',
] as const;

/** The fault points while a logical reclone replaces the node's databases with their copies. */
type CopyFaultPoint = 'copy.noted' | 'copy.first-replaced' | 'copy.adopted';

/** The fault point at which the origin has committed some transactions of a group, but not the last. */
type GroupFaultPoint = 'coordinator.group.begun';
/**
 * The fault point at which the committer has handed its replication origin to a client's session, which needs it to
 * commit an unprepared transaction.
 */
type UnpreparedFaultPoint = 'coordinator.origin.lent';
/** The fault point just before a large, partly decoded transaction is announced to the members. */
type LargeFaultPoint = 'coordinator.changes.partly-decoded';
/**
 * The fault points after PostgreSQL has committed a job's ALTER DATABASE, before the proxy reconnects to the database.
 */
type JobFaultPoint = 'job.database-altered' | 'job.rename-undone';
/** The fault points before and after the commit of `pgmm repair` on one node. */
type RepairFaultPoint = 'repair.written' | 'repair.committed';

type Role = keyof typeof FAULT_POINTS;
type FaultPoint =
  | { [R in Role]: `${R}.${(typeof FAULT_POINTS)[R][number]}` }[Role]
  | (typeof HEAD_START_POINTS)[number]
  | CopyFaultPoint
  | GroupFaultPoint
  | UnpreparedFaultPoint
  | JobFaultPoint
  | RepairFaultPoint
  | LargeFaultPoint;

/**
 * The directory in which a test requests faults. Each file is named after a node ID and contains a fault point,
 * optionally followed by the ID of a process to kill instead of the proxy.
 */
const directory = process.env['PGMM_FAULT_DIR'];
let armed: string | undefined;

/**
 * Enables fault points if PGMM_FAULT_DIR is set; called once when a node starts. Without that variable, a fault point
 * costs one comparison.
 */
export function armFaultPoints(node: number): void {
  if (directory !== undefined) armed = join(directory, String(node));
}

/** Kills the process with SIGKILL if a test has requested a fault at this point. */
export function faultPoint(point: FaultPoint): void {
  if (armed !== undefined) killIfRequested(armed, point);
}

function killIfRequested(file: string, point: string): void {
  let wanted: string[];
  try {
    wanted = readFileSync(file, 'utf8').trim().split(' ');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return;
    throw error;
  }
  if (wanted[0] !== point) return;
  rmSync(file);
  process.kill(wanted.length > 1 ? Number(wanted[1]) : process.pid, 'SIGKILL');
}
