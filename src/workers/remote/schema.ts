import type { PgError } from '../../runtime/errors.ts';
import type { ClusterJobs, DdlAnnouncer, JobWait, Sequences } from '../../ports/schema.ts';
import type { ToCore, WorkerCalls } from '../calls.ts';
import type { Mirror } from './mirror.ts';

/** Implements, in a worker, the parts of `DdlAnnouncer` that need the core. */
export function remoteSchema(
  core: ToCore,
  mirror: Mirror,
  carry: Sequences['carry'],
): Required<Pick<DdlAnnouncer, 'fronts' | 'jobs' | 'mailbox' | 'sequences' | 'sharedObjects'>> {
  return {
    jobs: remoteJobs(core),
    sharedObjects: (database) => core.request('sharedObjects', database),
    mailbox: (database) => {
      const number = core.ask('openMailbox', database);
      return {
        number,
        post: (token, statement) => core.request('post', number, token, statement),
        close: () => core.tell('closeMailbox', number),
      };
    },
    fronts: {
      get edition() {
        return mirror.standing.frontsEdition;
      },
      fetch: (database, targets) => core.request('fetchFronts', database, targets),
    },
    sequences: {
      carry,
      inBlocks: () => mirror.standing.inBlocks,
      get nodes() {
        return mirror.settings.nodes;
      },
      claim: (database, relation, wasSet) => core.request('claimSequence', database, relation, wasSet),
      extend: (database, relation) => core.request('extendSequence', database, relation),
      suspect: (database, schema, table) => core.request('suspectSequences', database, schema, table),
    },
  };
}

function remoteJobs(core: ToCore): ClusterJobs {
  const listeners = new Map<number, WorkerCalls['jobNews']>();
  let last = 0;
  core.serve({ jobNews: (number, notices, result) => listeners.get(number)?.(number, notices, result) });
  return {
    order: (database, statement, as, wake) => {
      const number = ++last;
      const unread: PgError[] = [];
      const job = {
        result: undefined as JobWait['result'],
        takeNotices: () => unread.splice(0),
        cancel: () => core.tell('cancelJob', number),
      };
      listeners.set(number, (_number, notices, result) => {
        unread.push(...notices);
        job.result = result;
        if (result !== undefined) listeners.delete(number);
        wake();
      });
      core.tell('orderJob', number, database, statement, as);
      return job;
    },
  };
}
