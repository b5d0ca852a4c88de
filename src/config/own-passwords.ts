import { join } from 'node:path';
import * as z from 'zod';
import { removeDurably, replaceDurably } from '../runtime/durable-file.ts';
import type { Logger } from '../runtime/log.ts';
import { readStateFile } from '../runtime/state-file.ts';
import { passwordIn, readValue } from './file-text.ts';

/**
 * The key of the OwnPasswords in `Config.postgres`. A symbol is copied with the section, but is neither compared as a
 * setting nor serialized.
 */
export const PASSWORDS: unique symbol = Symbol('passwords');

/** The file in `data_dir` that keeps the passwords across a restart. */
export const PASSWORDS_FILE = 'passwords.json';
const STORED = z.looseObject({ user: z.string(), accepted: z.string(), recent: z.array(z.string()) });

/** The number of configured passwords that are kept, including the current one. */
const RECENT = 3;
/** Milliseconds between two reads of `postgres.password_file` by a running proxy. */
const POLL_INTERVAL = 5000;

interface Known {
  /** The password of the last successful login. */
  accepted: string | undefined;
  /** The passwords that have been configured, newest first. */
  recent: readonly string[];
}

/**
 * The passwords with which the proxy's role may be able to log in. The configuration and the server cannot change at
 * the same moment, and an absent node's server changes only after its proxy has logged in and replayed the ALTER ROLE.
 * A login therefore tries earlier passwords too.
 */
export class OwnPasswords {
  /** The path in `postgres.password_file`, which a reload may change. */
  file: string | undefined;
  /** The running configuration's section, which a reload modifies in place. */
  readonly #settings: { readonly user: string; readonly password?: string | undefined };
  readonly #path: string;
  #known: Known | undefined;
  /** Set only in the running proxy, because commands must not write to its `data_dir`. */
  #log: Logger | undefined;
  /** The text that PASSWORDS_FILE is known to have; empty if the file is known not to exist. */
  #saved: string | undefined;
  #saving: Promise<void> = Promise.resolve();
  /** The problems that have been logged and still exist, so that each is logged once. */
  readonly #problems = new Set<string>();

  constructor(
    settings: { readonly user: string; readonly password?: string | undefined },
    file: string | undefined,
    dataDir: string,
  ) {
    this.#settings = settings;
    this.file = file;
    this.#path = join(dataDir, PASSWORDS_FILE);
  }

  /**
   * Makes this process store the passwords in `data_dir`, which it must have locked. The password file is polled,
   * because the server can get a password, and the file the next one, without any login in between.
   */
  maintain(log: Logger): NodeJS.Timeout {
    this.#log = log;
    this.refresh();
    return setInterval(() => this.refresh(), POLL_INTERVAL).unref();
  }

  /** Reads and records the configured password, and returns it. */
  refresh(): string | undefined {
    const known = this.#load();
    const password = this.file === undefined ? this.#settings.password : (this.#read(this.file) ?? known.recent.at(0));
    if (password === undefined) this.#known = { accepted: undefined, recent: [] };
    else known.recent = [...new Set([password, ...known.recent])].slice(0, RECENT);
    this.#save();
    return password;
  }

  /** Yields the passwords for one login, each after the previous one was refused. Yields none if none is configured. */
  *candidates(): Generator<string, undefined> {
    if (!this.#settings.password && this.file === undefined) return;
    const { accepted } = this.#load();
    if (accepted !== undefined) yield accepted;
    const configured = this.refresh();
    const others = this.#load().recent.filter((password) => password !== accepted);
    yield* others;
    // An ALTER ROLE may have committed while the earlier passwords were tried.
    if (configured !== undefined && others.some((password) => password !== configured)) yield configured;
    this.#report(
      'login',
      `PostgreSQL refuses the password of role "${this.#settings.user}", so the proxy cannot open new connections: ` +
        `put the server's password into ${this.file ?? 'postgres.password, and reload the proxy'}`,
    );
  }

  /** Whether the server has refused every password, and accepted none since. */
  get isRefused(): boolean {
    return this.#problems.has('login');
  }

  /** Records that the server has accepted a password, so that the next login tries it first. */
  accept(password: string): void {
    this.#problems.delete('login');
    const known = this.#load();
    if (known.accepted === password) return;
    if (known.accepted !== undefined) this.#log?.info(`the password of role "${this.#settings.user}" has changed`);
    known.accepted = password;
    this.#save();
  }

  /** Resolves when the pending writes to `data_dir` have ended. A failure is logged, and retried at the next poll. */
  flushed(): Promise<void> {
    return this.#saving;
  }

  /** Returns undefined if the file is empty or unreadable, as it can be while it is replaced. */
  #read(file: string): string | undefined {
    try {
      const password = readValue('postgres.password_file', file, passwordIn);
      this.#problems.delete('read');
      return password === '' ? undefined : password;
    } catch (error) {
      this.#report('read', `could not read ${(error as Error).message}`);
      return undefined;
    }
  }

  #load(): Known {
    if (this.#known !== undefined) return this.#known;
    const { user, password } = this.#settings;
    const configured = password ? [password] : [];
    this.#known = { accepted: undefined, recent: configured };
    try {
      const stored = readStateFile(this.#path, STORED);
      if (stored === undefined) this.#saved = '';
      else if (stored.user === user)
        this.#known = { accepted: stored.accepted, recent: [...configured, ...stored.recent] };
    } catch (error) {
      // The configured password usually suffices, and a command's user may have no access to `data_dir`.
      this.#report('load', `could not read the earlier passwords: ${(error as Error).message}`);
    }
    return this.#known;
  }

  #save(): void {
    if (this.#log !== undefined) this.#saving = this.#saving.then(() => this.#write());
  }

  async #write(): Promise<void> {
    const known = this.#load();
    const text = known.accepted === undefined ? '' : JSON.stringify({ user: this.#settings.user, ...known });
    if (text === this.#saved) return;
    try {
      await (text === '' ? removeDurably(this.#path) : replaceDurably(this.#path, text));
      this.#saved = text;
      this.#problems.delete('write');
    } catch (error) {
      this.#report('write', `could not store the passwords for the next start: ${(error as Error).message}`);
    }
  }

  #report(problem: 'login' | 'read' | 'load' | 'write', message: string): void {
    if (!this.#problems.has(problem)) this.#log?.error(message);
    this.#problems.add(problem);
  }
}
