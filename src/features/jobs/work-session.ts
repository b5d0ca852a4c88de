import type pg from 'pg';
import { SET_JOB_GUARD_SQL, TAKE_JOB_LOCK_SQL } from '../../catalog/sql/fragments.ts';
import { acceptedValue } from '../../catalog/statement-settings.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { asPgError } from '../../postgres/errors.ts';
import { NO_TIMEOUTS, OWN_SEARCH_PATH, PINNED_SETTINGS } from '../../postgres/own-session.ts';
import { PgError } from '../../runtime/errors.ts';
import { literal, quote } from '../../runtime/sql-text.ts';
import type { ConflictVictim, VictimRegistry } from '../../ports/conflicts.ts';
import type { JobCommand } from './job.ts';
import type { Readers } from './readers.ts';
import type { ServerObjects } from './server-objects.ts';

export interface WorkSessionOptions {
  readonly connect: () => ControlClient;
  readonly registry: VictimRegistry;
  readonly command: JobCommand;
  readonly server: ServerObjects;
  /** Set on a follower. */
  readonly readers?: Readers | undefined;
  /** Receives the notices that PostgreSQL sends during a statement under the client's role. */
  readonly notice: (notice: PgError) => void;
}

/** Values for lock_timeout and statement_timeout, in PostgreSQL's syntax. */
export interface Timeouts {
  readonly lock?: string;
  readonly statement?: string;
}

/**
 * The objects to check for user code. `types` are the data types of the constants in an index definition, and
 * `partition` is the partition to detach from `table`.
 */
type Guard = { readonly table: string } & ({ readonly types: readonly string[] } | { readonly partition: string });

const CANCELED = '57014';

const SET_ALL = `SELECT pg_catalog.set_config(name, ${acceptedValue('name', 'value')}, false)
FROM pg_catalog.jsonb_each_text($1::pg_catalog.jsonb) s (name, value)`;

const RESET_TO_PROXY_ROLE = 'SET statement_timeout = 0; SET lock_timeout = 0; RESET SESSION AUTHORIZATION';

/**
 * Splits the client's settings into two sets:
 *
 * - `ofClient` applies only to statements under the client's role. These settings, such as search_path, would disturb
 *   the proxy's own statements.
 * - `ofSession` has the rest, and applies to the whole connection.
 *
 * Timeouts are in neither set, because they are passed with each statement.
 */
function splitSettings(settings: JobCommand['settings']): Record<'ofSession' | 'ofClient', JobCommand['settings']> {
  const entries = Object.entries(settings).filter(([name]) => !(name in NO_TIMEOUTS));
  return {
    ofSession: Object.fromEntries(entries.filter(([name]) => !(name in PINNED_SETTINGS))),
    ofClient: Object.fromEntries(entries.filter(([name]) => name in PINNED_SETTINGS)),
  };
}

/**
 * The connection that runs a job's statement, with the client's role and settings. As in a replay, triggers do not
 * fire. If the statement blocks a replay, the statement is cancelled. The exception is a table rewrite, for which the
 * replay waits.
 */
export class WorkSession implements ConflictVictim {
  readonly precedence = undefined;
  readonly isRewrite: boolean;
  readonly pid: number;
  readonly #client: ControlClient;
  readonly #options: WorkSessionOptions;
  /** Whether the statement was cancelled because it blocked a replay. */
  lostConflict = false;
  /** Whether the job must stop. Loops that poll must check this, because cancelling a statement does not end them. */
  isStopped = false;
  #isClient = false;

  private constructor(client: ControlClient, pid: number, options: WorkSessionOptions) {
    this.#client = client;
    this.#options = options;
    this.pid = pid;
    this.isRewrite = options.command.job.action === 'rewrite';
    client.on('notice', ({ code = '00000', message = '', severity = 'NOTICE', detail, hint }) => {
      if (this.#isClient) options.notice(new PgError(code, message, { severity, detail, hint }));
    });
  }

  static async open(options: WorkSessionOptions): Promise<WorkSession> {
    const client = options.connect();
    try {
      await client.connect();
      const { ofSession } = splitSettings(options.command.settings);
      await client.ask(SET_ALL, [JSON.stringify({ ...ofSession, session_replication_role: 'replica' })]);
      const { shared, action } = options.command.job;
      if (shared === undefined && action !== 'vacuum') await client.ask(TAKE_JOB_LOCK_SQL);
      const { rows } = await client.ask<{ pid: number }>('SELECT pg_catalog.pg_backend_pid() AS pid');
      const session = new WorkSession(client, rows[0].pid, options);
      options.registry.add(session.pid, session);
      return session;
    } catch (error) {
      await end(client);
      throw asPgError(error);
    }
  }

  get server(): ServerObjects {
    return this.#options.server;
  }

  get readers(): Readers | undefined {
    return this.#options.readers;
  }

  get role(): string {
    return this.#options.command.role;
  }

  /** Runs a statement under the proxy's role. */
  readonly run = async <Row extends pg.QueryResultRow>(sql: string, values?: unknown[]): Promise<Row[]> =>
    (await this.#client.ask<Row>(sql, values)).rows;

  /** Runs a statement that restores the session's state, even if a cancel request or a timeout arrives meanwhile. */
  async restore(sql: string): Promise<void> {
    for (;;) {
      try {
        await this.run(sql);
        return;
      } catch (error) {
        if (asPgError(error).sqlstate === CANCELED) continue;
        // The session's state is unknown, so close it. The next statement then reports the lost connection.
        await end(this.#client);
        return;
      }
    }
  }

  /**
   * Runs a statement while an event trigger checks the objects in `guard`. The trigger refuses the statement if it
   * could run a user's function with the proxy's privileges (catalog/sql/jobs/job-guard.sql).
   */
  async guarded(guard: Guard, statement: () => Promise<unknown>): Promise<void> {
    try {
      await this.run(SET_JOB_GUARD_SQL, [JSON.stringify({ ...guard, role: this.role })]);
      await statement();
    } finally {
      await this.restore('RESET multimaster.job_guard');
    }
  }

  async hasRelation(relation: string): Promise<boolean> {
    return (await this.run('SELECT WHERE pg_catalog.to_regclass($1) IS NOT NULL', [relation])).length === 1;
  }

  /** Runs one of the proxy's own queries under the client's role, but without the client's search_path. */
  askAsClient<Row extends pg.QueryResultRow>(sql: string): Promise<Row[]> {
    return this.runAsClient(sql, {}, { search_path: OWN_SEARCH_PATH });
  }

  /**
   * Runs a statement under the client's role, with the timeouts in `limits`. A user's function could reset the session
   * user and so gain the proxy's privileges. The statement may therefore call such functions only inside a
   * security-restricted operation, where PostgreSQL forbids that.
   */
  async runAsClient<Row extends pg.QueryResultRow>(
    sql: string,
    limits: Timeouts = {},
    overrides: JobCommand['settings'] = {},
  ): Promise<Row[]> {
    const { sessionRole, role, settings } = this.#options.command;
    const ofClient = { ...splitSettings(settings).ofClient, ...overrides };
    const { lock = '0', statement = '0' } = limits;
    const become = `SET SESSION AUTHORIZATION ${quote(sessionRole)}; SET ROLE ${quote(role)}`;
    const resets = Object.keys(ofClient).map((name) => `RESET ${name}`);
    try {
      await this.run(SET_ALL, [JSON.stringify(ofClient)]);
      await this.run(`${become}; SET lock_timeout = ${literal(lock)}; SET statement_timeout = ${literal(statement)}`);
      // A cancel request that arrived between two statements had no effect.
      if (this.isStopped) throw new PgError(CANCELED, 'canceling statement due to user request');
      this.#isClient = true;
      return await this.run<Row>(sql);
    } finally {
      this.#isClient = false;
      await this.restore([RESET_TO_PROXY_ROLE, ...resets].join('; '));
    }
  }

  /** The timeouts that the client had set in its own session. */
  get limits(): Timeouts {
    const { lock_timeout: lock = '0', statement_timeout: statement = '0' } = this.#options.command.settings;
    return { lock, statement };
  }

  /** The client's lock_timeout, in milliseconds. */
  async lockTimeout(): Promise<number> {
    const [{ limit }] = await this.run<{ limit: number }>(
      `SELECT 1000 * pg_catalog.date_part('epoch', $1::pg_catalog.interval) AS limit`,
      [this.limits.lock],
    );
    return limit;
  }

  abort(): boolean {
    if (this.isRewrite) return false;
    const isFirstAbort = !this.lostConflict;
    this.lostConflict = true;
    void this.cancel();
    return isFirstAbort;
  }

  /** Cancels the running statement through a separate connection. */
  async cancel(): Promise<void> {
    const client = this.#options.connect();
    try {
      await client.connect();
      await client.ask('SELECT pg_catalog.pg_cancel_backend($1)', [this.pid]);
    } catch {
      // PostgreSQL is unreachable, so the statement will probably end by itself. If it keeps blocking a replay, this
      // method is called again.
    } finally {
      await end(client);
    }
  }

  async close(): Promise<void> {
    this.#options.registry.remove(this.pid);
    await end(this.#client);
  }
}

async function end(client: ControlClient): Promise<void> {
  await client.end().catch(() => undefined); // fails only if the connection is already closed
}
