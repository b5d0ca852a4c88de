import { setTimeout as delay } from 'node:timers/promises';
import { asPgError } from '../../postgres/errors.ts';
import { PgError } from '../../runtime/errors.ts';
import type { WorkSession } from '../jobs/work-session.ts';
import { formatTarget, VACUUM_COMMAND, type VacuumCommand, type VacuumProgress } from './command.ts';
import { openVacuumSession, type VacuumSessionOptions } from './vacuum-session.ts';

/** The milliseconds for which a request waits for the end of its run, before it is answered. */
const LONGEST_ANSWER = 2000;
/** The milliseconds without a request after which a run is cancelled and forgotten. */
const ABANDONED_AFTER = 15_000;
const RETRY_DELAY = 100;
/** The connections for other nodes' statements. One role gets only some, so that it cannot keep the others waiting. */
const [MAX_RUNS, MAX_RUNS_OF_ROLE] = [4, 3];

const CANCELLED = new PgError('57014', 'canceling statement due to user request');

/** Returns the positions of the tables that exist. Another node may have dropped one after the origin has found it. */
const EXISTING = `SELECT t.place::integer - 1 AS place
FROM ROWS FROM (jsonb_to_recordset($1) AS (schema name, name name)) WITH ORDINALITY t (schema, name, place)
JOIN pg_namespace n ON n.nspname = t.schema JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.name
ORDER BY 1`;

interface Options extends VacuumSessionOptions {
  /** The log index up to which this node has committed. */
  readonly committed: () => number;
}

interface Run {
  readonly database: string;
  readonly command: VacuumCommand;
  readonly skipped: string[];
  readonly abandoned: NodeJS.Timeout;
  isCancelled: boolean;
  hasConnection: boolean;
  session?: WorkSession | undefined;
}

/** Runs the ANALYZE and VACUUM statements of the other nodes' clients. */
export class PeerVacuums {
  readonly #options: Options;
  readonly #runs = new Map<string, { readonly run: Run; readonly end: Promise<{ readonly error?: PgError }> }>();

  constructor(options: Options) {
    this.#options = options;
  }

  /** Starts a run if it is new, and waits a while for its end. Returns a `VacuumProgress` as JSON. */
  async request(database: string, text: string): Promise<string> {
    const command = VACUUM_COMMAND.parse(JSON.parse(text));
    const { run, end } = this.#runs.get(command.id) ?? this.#start(database, command);
    run.abandoned.refresh();
    if (command.isCancelled) void cancel(run);
    const result = await Promise.race([end, delay(LONGEST_ANSWER, undefined, { ref: false })]);
    if (result?.error !== undefined) throw result.error;
    return JSON.stringify({ isDone: result !== undefined, skipped: run.skipped.splice(0) } satisfies VacuumProgress);
  }

  /** Cancels the runs in a database, or in all. */
  async leave(database?: string): Promise<void> {
    const runs = [...this.#runs.values()].filter(({ run }) => run.database === (database ?? run.database));
    await Promise.all(runs.map(({ run }) => cancel(run)));
  }

  #start(database: string, command: VacuumCommand): { run: Run; end: Promise<{ readonly error?: PgError }> } {
    const abandoned = setTimeout(() => {
      void cancel(run);
      // A cancel request can miss its statement, so it is repeated.
      if (run.hasConnection) abandoned.refresh();
      else this.#runs.delete(command.id);
    }, ABANDONED_AFTER).unref();
    const run: Run = {
      database,
      command,
      skipped: [],
      abandoned,
      isCancelled: command.isCancelled,
      hasConnection: false,
    };
    const end = this.#run(run).then(
      () => ({}),
      (error: unknown) => ({ error: asPgError(error) }),
    );
    this.#runs.set(command.id, { run, end });
    return { run, end };
  }

  async #run(run: Run): Promise<void> {
    while (!run.isCancelled) {
      if (this.#mayBegin(run) && (await this.#attempt(run))) return;
      await delay(RETRY_DELAY);
    }
    throw CANCELLED;
  }

  #mayBegin({ command }: Run): boolean {
    if (this.#options.committed() < command.dependsOn) return false;
    const running = [...this.#runs.values()].filter(({ run }) => run.hasConnection);
    const ofRole = running.filter(({ run }) => run.command.sessionRole === command.sessionRole);
    return running.length < MAX_RUNS && ofRole.length < MAX_RUNS_OF_ROLE;
  }

  /** Returns false if the statement was cancelled because it blocked a replay, and must run again. */
  async #attempt(run: Run): Promise<boolean> {
    run.hasConnection = true;
    try {
      run.session = await openVacuumSession(this.#options, run.database, run.command, ({ sqlstate, message }) => {
        if (sqlstate === '55P03') run.skipped.push(message);
      });
      run.session.isStopped = run.isCancelled;
      await execute(run.session, run.command);
      return true;
    } catch (error) {
      if (run.session?.lostConflict === true) return false;
      throw error;
    } finally {
      await run.session?.close();
      run.session = undefined;
      run.hasConnection = false;
    }
  }
}

async function execute(session: WorkSession, { each, targets }: VacuumCommand): Promise<void> {
  if (targets === undefined) {
    await session.runAsClient(each, session.limits);
    return;
  }
  const existing = await session.run<{ place: number }>(EXISTING, [JSON.stringify(targets)]);
  const tables = existing.map(({ place }) => formatTarget(targets[place]));
  if (tables.length > 0) await session.runAsClient(`${each} ${tables.join(', ')}`, session.limits);
}

async function cancel(run: Run): Promise<void> {
  run.isCancelled = true;
  if (run.session === undefined) return;
  run.session.isStopped = true;
  await run.session.cancel();
}
