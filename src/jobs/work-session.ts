import type pg from 'pg';
import { SET_GUARD_SQL, SHOW_WORK_SQL } from '../catalog/sql/fragments.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { asPgError } from '../postgres/errors.ts';
import { NO_TIMEOUTS, OWN_SEARCH_PATH, PINNED_SETTINGS } from '../postgres/own-session.ts';
import { PgError } from '../runtime/errors.ts';
import { literal, quote } from '../runtime/sql-text.ts';
import type { ConflictVictim, VictimRegistry } from '../ports/conflicts.ts';
import type { JobCommand } from './job.ts';
import type { ServerObjects } from './server-objects.ts';

export interface WorkSessionOptions {
  readonly connect: () => ControlClient;
  readonly registry: VictimRegistry;
  readonly command: JobCommand;
  readonly server: ServerObjects;
  /** What PostgreSQL says beside its answer. */
  readonly notice: (notice: PgError) => void;
}

/** As PostgreSQL writes lock_timeout and statement_timeout. */
export interface Limits {
  readonly lock?: string;
  readonly statement?: string;
}

/** The qualified names that a statement depends on: the types of an index's constants, or the partition to detach. */
type Guard = { readonly table: string } & ({ readonly types: readonly string[] } | { readonly partition: string });

const CANCELED = '57014';

const SET_ALL = `SELECT pg_catalog.set_config(name, value, false)
FROM pg_catalog.jsonb_each_text($1::pg_catalog.jsonb) s (name, value)`;

const BE_ONESELF = 'SET statement_timeout = 0; SET lock_timeout = 0; RESET SESSION AUTHORIZATION';

/**
 * Divides the client's settings. Those that the proxy's own statements depend on, such as search_path, apply only to
 * statements under the client's role. Its timeouts are passed with each statement.
 */
function divide(settings: JobCommand['settings']): Record<'ofSession' | 'ofClient', JobCommand['settings']> {
  const entries = Object.entries(settings).filter(([name]) => !(name in NO_TIMEOUTS));
  return {
    ofSession: Object.fromEntries(entries.filter(([name]) => !(name in PINNED_SETTINGS))),
    ofClient: Object.fromEntries(entries.filter(([name]) => name in PINNED_SETTINGS)),
  };
}

/**
 * The connection that a job's statement runs on: as the client's role and with the settings that the client had, but
 * without triggers, as in a replay. Who replays on this node and waits for it makes it give way, unless it is a rewrite
 * of a table, which others wait for.
 */
export class WorkSession implements ConflictVictim {
  readonly precedence = undefined;
  readonly awaited: boolean;
  readonly pid: number;
  readonly #client: ControlClient;
  readonly #options: WorkSessionOptions;
  /** A replay needs what it has locked. */
  gaveWay = false;
  /** What it does is not wanted any more: to be looked at by whoever waits for something. */
  isStopped = false;
  #isClient = false;

  private constructor(client: ControlClient, pid: number, options: WorkSessionOptions) {
    this.#client = client;
    this.#options = options;
    this.pid = pid;
    this.awaited = options.command.job.action === 'rewrite';
    client.on('notice', ({ code = '00000', message = '', severity = 'NOTICE', detail, hint }) => {
      if (this.#isClient) options.notice(new PgError(code, message, { severity, detail, hint }));
    });
  }

  static async open(options: WorkSessionOptions): Promise<WorkSession> {
    const client = options.connect();
    try {
      await client.connect();
      const { ofSession } = divide(options.command.settings);
      await client.ask(SET_ALL, [JSON.stringify({ ...ofSession, session_replication_role: 'replica' })]);
      if (options.command.job.shared === undefined) await client.ask(SHOW_WORK_SQL);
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

  get role(): string {
    return this.#options.command.role;
  }

  /** As the proxy. */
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
        // Nothing more may run in the state that remains. The next statement reports the lost connection.
        await end(this.#client);
        return;
      }
    }
  }

  /** Runs a statement whose event trigger checks the guard (catalog/sql/jobs/job-guard.sql). */
  async guarded(guard: Guard, statement: () => Promise<unknown>): Promise<void> {
    try {
      await this.run(SET_GUARD_SQL, [JSON.stringify({ ...guard, role: this.role })]);
      await statement();
    } finally {
      await this.restore('RESET multimaster.job_guard');
    }
  }

  /** Whether there is a relation of this name. */
  async has(relation: string): Promise<boolean> {
    return (await this.run('SELECT WHERE pg_catalog.to_regclass($1) IS NOT NULL', [relation])).length === 1;
  }

  /** Runs a query of the proxy's under the client's role, without the client's search_path. */
  askAsClient<Row extends pg.QueryResultRow>(sql: string): Promise<Row[]> {
    return this.runAsClient(sql, {}, { search_path: OWN_SEARCH_PATH });
  }

  /**
   * As the client's role, for as long as `limits` let it. The statement must call no function of a user's outside a
   * security-restricted operation, because that function could reset the session user.
   */
  async runAsClient<Row extends pg.QueryResultRow>(
    sql: string,
    limits: Limits = {},
    overrides: JobCommand['settings'] = {},
  ): Promise<Row[]> {
    const { sessionRole, role, settings } = this.#options.command;
    const ofClient = { ...divide(settings).ofClient, ...overrides };
    const { lock = '0', statement = '0' } = limits;
    const become = `SET SESSION AUTHORIZATION ${quote(sessionRole)}; SET ROLE ${quote(role)}`;
    const resets = Object.keys(ofClient).map((name) => `RESET ${name}`);
    try {
      await this.run(SET_ALL, [JSON.stringify(ofClient)]);
      await this.run(`${become}; SET lock_timeout = ${literal(lock)}; SET statement_timeout = ${literal(statement)}`);
      this.#isClient = true;
      return await this.run<Row>(sql);
    } finally {
      this.#isClient = false;
      await this.restore([BE_ONESELF, ...resets].join('; '));
    }
  }

  /** What the client has set for itself. */
  get limits(): Limits {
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
    if (this.awaited) return false;
    const isNews = !this.gaveWay;
    this.gaveWay = true;
    void this.cancel();
    return isNews;
  }

  /** Ends what runs now, over a connection of its own. */
  async cancel(): Promise<void> {
    const client = this.#options.connect();
    try {
      await client.connect();
      await client.ask('SELECT pg_catalog.pg_cancel_backend($1)', [this.pid]);
    } catch {
      // PostgreSQL is not to be reached: then nothing runs there for long either, and whoever waits asks again.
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
  await client.end().catch(() => undefined); // it is gone already
}
