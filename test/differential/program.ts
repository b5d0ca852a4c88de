import { OLD_LARGE_OBJECT } from '../support/lived-in/old-objects.ts';

/** Messages up to one ReadyForQuery. */
export type Request =
  | { readonly query: string }
  /** Parse, Bind and Execute for each statement, and one Sync. Each Bind has the parameters `values`. */
  | { readonly pipeline: readonly string[]; readonly values?: readonly string[] }
  /** One statement in the extended protocol, whose Execute is sent only after the reply to its Bind. */
  | { readonly stepwise: string }
  | { readonly parse: string; readonly name: string }
  | { readonly execute: string };

/** Requests that the shrinker does not separate. In a cluster, session N is on node N. */
export interface Step {
  readonly session: number;
  readonly requests: readonly Request[];
}

export type Program = readonly Step[];

export const SESSIONS = [1, 2, 3];

/** A role that the program's own role is a member of. */
export const OTHER_ROLE = 'differential_other';

/** The initial schema and data of every program. Temporary tables named `x` hide the permanent one. */
export const SCHEMA = `
DROP SCHEMA public CASCADE; CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC;
SELECT lo_unlink(oid) FROM pg_largeobject_metadata WHERE oid <> ${OLD_LARGE_OBJECT};
SELECT lo_from_bytea(700000, 'first');
CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0);
CREATE TABLE log (what text, id bigserial); GRANT ALL ON log, log_id_seq TO PUBLIC;
CREATE TABLE child (k int REFERENCES t INITIALLY DEFERRED);
CREATE TABLE x (i int, permanent int)`;

export function describeRequest(request: Request): string {
  if ('query' in request) return request.query;
  if ('pipeline' in request)
    return `[${['extended', ...(request.values ?? [])].join(' ')}] ${request.pipeline.join(' | ')}`;
  if ('stepwise' in request) return `[stepwise] ${request.stepwise}`;
  return 'parse' in request ? `[parse ${request.name}] ${request.parse}` : `[execute ${request.execute}]`;
}

export const describeProgram = (program: Program): string[] =>
  program.flatMap(({ session, requests }) => requests.map((one) => `${session}: ${describeRequest(one)}`));
