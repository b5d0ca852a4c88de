import pLimit from 'p-limit';
import { withTimeout } from '../runtime/deadline.ts';
import { PgError } from '../runtime/errors.ts';
import type { Logger } from '../runtime/log.ts';
import { MOVING_PARAMETER } from '../wire/router-messages.ts';
import { findNode, NoNode } from './attempts.ts';
import type { Endpoint, Members } from './core/members.ts';
import type { Credentials, Upstream } from './login.ts';
import type { NodeTls } from './node-connection.ts';

/** The milliseconds for which the result of a test login holds. Each refusal is an entry in the server's log. */
const [ACCEPTED_FOR, REFUSED_FOR] = [2000, 60_000];
const LOGIN_TIMEOUT = 3000;

/** Lists the backends of this session's role. A role that has been dropped and created again is another. */
const BACKENDS_OF_ROLE = `SELECT pg_catalog.json_agg(a.pid)
  FROM pg_catalog.pg_stat_get_activity(NULL) a, pg_catalog.pg_stat_get_activity(pg_catalog.pg_backend_pid()) own
  WHERE a.usesysid OPERATOR(pg_catalog.=) own.usesysid`;

/** A password of one role in one database. */
interface Password {
  readonly text: Buffer;
  /** Those of a client that has sent this password. */
  readonly credentials: Credentials;
  /** A sentence, if the last test login was refused. */
  refusal?: string | undefined;
  testDue: number;
}

/** The password with which a session logs in when it moves. */
export interface KeptPassword {
  current: Password;
  readonly upstream: () => Upstream;
}

interface Account {
  latest: Password;
  readonly sessions: Set<KeptPassword>;
}

interface Options {
  readonly members: Members;
  readonly tls: NodeTls | undefined;
  readonly log: Logger;
}

/**
 * On one server, a session outlives a change of its password. A routed session must log in again to move, so it gets
 * the password of a later client of its role.
 */
export class Passwords {
  readonly #options: Options;
  /** By role and database. */
  readonly #accounts = new Map<string, Account>();
  /** The router's own logins take turns. */
  readonly #queue = pLimit(1);
  #testing: Promise<void> | undefined;

  constructor(options: Options) {
    this.#options = options;
  }

  /** Registers a session that has logged in with this password, until `signal` is aborted. */
  add(credentials: Credentials, text: Buffer, upstream: () => Upstream, signal: AbortSignal): KeptPassword {
    const user = credentials.parameters.get('user');
    const key = `${user}\0${credentials.parameters.get('database') ?? user}`;
    const password = { text, credentials, testDue: 0 };
    const account = this.#accounts.get(key) ?? { latest: password, sessions: new Set() };
    this.#accounts.set(key, account);
    if (account.latest.text.equals(text)) Object.assign(account.latest, { refusal: undefined, testDue: 0 });
    else {
      account.latest = password;
      void this.#run(() => this.#share(account, password));
    }
    const kept = { current: account.latest, upstream };
    account.sessions.add(kept);
    signal.addEventListener('abort', () => {
      account.sessions.delete(kept);
      if (account.sessions.size === 0) this.#accounts.delete(key);
    });
    return kept;
  }

  /** Tests the passwords whose last result is too old. Resolves early if that takes long, and never rejects. */
  test(): Promise<void> {
    this.#testing ??= this.#run(async () => {
      for (const account of [...this.#accounts.values()]) {
        const due = [...account.sessions].filter(({ current }) => performance.now() >= current.testDue);
        if (due.some(({ current }) => current !== account.latest)) await this.#share(account, account.latest);
        for (const password of new Set(due.map(({ current }) => current))) await this.#test(password);
      }
    }).finally(() => (this.#testing = undefined));
    return withTimeout(this.#testing, LOGIN_TIMEOUT, undefined);
  }

  #run(task: () => Promise<void>): Promise<void> {
    return this.#queue(task).catch((err: unknown) => this.#options.log.error({ err }, 'could not test a password'));
  }

  /** Gives the password to the sessions whose node confirms that they have the same role. */
  async #share(account: Account, password: Password): Promise<void> {
    const others = [...account.sessions].filter(({ current }) => current !== password);
    for (const endpoint of new Set(others.map(({ upstream }) => upstream().endpoint))) {
      if (account.latest !== password) return;
      const error = await this.#logIn(password, endpoint, async ({ connection }) => {
        const pids = new Set(JSON.parse((await connection.query(BACKENDS_OF_ROLE)) ?? '[]') as number[]);
        for (const one of others)
          if (one.upstream().endpoint === endpoint && pids.has(one.upstream().key.pid)) one.current = password;
      });
      if (error !== undefined)
        this.#options.log.warn({ detail: error.message }, 'could not give a new password to the older sessions');
    }
  }

  async #test(password: Password): Promise<void> {
    const error = await this.#logIn(password, this.#options.members.choose().at(0), () => Promise.resolve());
    // Other errors, such as a reached connection limit, say nothing about the login.
    if (error === undefined) password.refusal = undefined;
    else if (error.cause instanceof PgError && /^(?:28|42501)/.test(error.cause.sqlstate))
      password.refusal = `The session could not log in again: ${error.cause.message}.`;
    password.testDue = performance.now() + (password.refusal === undefined ? ACCEPTED_FOR : REFUSED_FOR);
  }

  async #logIn(
    { credentials }: Password,
    endpoint: Endpoint | undefined,
    use: (upstream: Upstream) => Promise<void>,
  ): Promise<NoNode | undefined> {
    try {
      await findNode(this.#options, {
        credentials: { ...credentials, parameters: new Map(credentials.parameters).set(MOVING_PARAMETER, 'on') },
        candidates: () => (endpoint === undefined ? [] : [endpoint]),
        deadline: performance.now() + LOGIN_TIMEOUT,
        signal: AbortSignal.timeout(LOGIN_TIMEOUT),
        persists: () => false,
        prepare: (upstream) => use(upstream).finally(() => upstream.connection.close()),
      });
      return undefined;
    } catch (error) {
      if (error instanceof NoNode) return error;
      throw error;
    }
  }
}
