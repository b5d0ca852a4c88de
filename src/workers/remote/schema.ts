import type { PgError } from '../../runtime/errors.ts';
import type { ClusterJobs, DdlAnnouncer, JobWait, SequenceGrant, Sequences, SequenceWait } from '../../ports/schema.ts';
import type { ToCore, WorkerCalls } from '../calls.ts';
import { convertCommit, toMachineTime } from '../machine-clock.ts';
import type { Mirror } from './mirror.ts';

/** Implements, in a worker, the parts of `DdlAnnouncer` that need the core. */
export function remoteSchema(
  core: ToCore,
  mirror: Mirror,
  carry: Sequences['allocationMessage'],
): Required<Pick<DdlAnnouncer, 'sequenceMover' | 'jobs' | 'mailbox' | 'sequences' | 'sharedObjects'>> {
  let turns = 0;
  const wait = (ask: (number: number) => Promise<SequenceGrant>): SequenceWait => {
    const number = ++turns;
    return { granted: ask(number), end: () => core.notify('endSequenceTurn', number) };
  };
  return {
    jobs: remoteJobs(core),
    sharedObjects: (database) => core.request('sharedObjects', database),
    mailbox: (database) => {
      const number = core.callSync('openMailbox', database);
      return {
        number,
        post: (token, statement) => core.request('post', number, token, statement),
        close: () => core.notify('closeMailbox', number),
      };
    },
    sequenceMover: {
      beginTurn: (...request) => wait((number) => core.request('beginSequenceTurn', number, ...request)),
      check: (database, commit) =>
        wait((number) => core.request('checkSequences', number, database, convertCommit(commit, toMachineTime))),
      changed: (database, names) => core.notify('sequencesChanged', database, names),
      reportUnordered: (...report) => core.request('reportUnordered', ...report),
    },
    sequences: {
      allocationMessage: carry,
      get nodes() {
        return mirror.settings.nodes;
      },
      get isMixed() {
        return mirror.settings.isMixed;
      },
      allocateUsed: (...request) => core.request('claimSequence', ...request),
      extend: (database, relation) => core.request('extendSequence', database, relation),
      extendAfterDuplicate: (database, schema, table) => core.request('suspectSequences', database, schema, table),
    },
  };
}

function remoteJobs(core: ToCore): ClusterJobs {
  const listeners = new Map<number, WorkerCalls['jobUpdate']>();
  let last = 0;
  core.serve({ jobUpdate: (number, notices, result) => listeners.get(number)?.(number, notices, result) });
  return {
    submit: (database, statement, as, wake) => {
      const number = ++last;
      const unread: PgError[] = [];
      const job = {
        result: undefined as JobWait['result'],
        takeNotices: () => unread.splice(0),
        cancel: () => core.notify('cancelJob', number),
      };
      listeners.set(number, (_number, notices, result) => {
        unread.push(...notices);
        job.result = result;
        if (result !== undefined) listeners.delete(number);
        wake();
      });
      core.notify('orderJob', number, database, statement, as);
      return job;
    },
  };
}
