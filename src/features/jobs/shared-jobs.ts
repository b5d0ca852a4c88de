import { PgError } from '../../runtime/errors.ts';
import type { JobStatement } from '../../sql/jobs/jobs.ts';
import type { Job } from './job.ts';
import type { ServerObjects } from './server-objects.ts';

/**
 * Validates a job on a database or tablespace before it is submitted. `current` is the client's database. In the
 * result, `finishes` means that the job has two phases. First, all nodes stop using the affected database. Then they
 * run the statement.
 */
export function prepareSharedJob(
  { action, shared }: JobStatement,
  current: string,
  server: ServerObjects,
): { readonly refusal: PgError | undefined; readonly finishes: boolean } {
  const { name = '', newName, template = '' } = shared ?? {};
  switch (action) {
    case 'create-database': {
      const isReplicated = server.keyOf(template) !== undefined;
      return {
        refusal: server.isFirstDatabase(template) ? firstDatabaseError(template, 'copied') : undefined,
        finishes: isReplicated,
      };
    }
    case 'drop-database':
      if (name === current) return refuse(new PgError('55006', 'cannot drop the currently open database'));
      return {
        refusal: server.isFirstDatabase(name) ? firstDatabaseError(name, 'dropped') : undefined,
        finishes: true,
      };
    case 'change-database': {
      const doing = newName === undefined ? 'moved' : 'renamed';
      if (name === current)
        return refuse(
          newName === undefined
            ? new PgError('55006', 'cannot change the tablespace of the currently open database')
            : new PgError('0A000', 'current database cannot be renamed'),
        );
      return { refusal: server.isFirstDatabase(name) ? firstDatabaseError(name, doing) : undefined, finishes: true };
    }
    default:
      return { refusal: undefined, finishes: false };
  }
}

const refuse = (refusal: PgError) => ({ refusal, finishes: false });

const firstDatabaseError = (name: string, doing: string): PgError =>
  new PgError('0A000', `database "${name}" cannot be ${doing} through a proxy`, {
    detail: "It is the first database in the configuration, and stores the cluster's state for all others.",
  });

/** Returns the databases whose new clients must wait while a job is in progress. */
export function databasesBlockedBy(job: Job | undefined): string[] {
  const { action, shared } = job?.command.job ?? {};
  if (action === undefined || shared === undefined || action.endsWith('-tablespace')) return [];
  const { name, newName, template } = shared;
  const others = [newName, job?.command.finishes === true ? template : undefined];
  return [name, ...others.filter((one) => one !== undefined)];
}
