import { setTimeout as sleep } from 'node:timers/promises';
import * as z from 'zod';
import { toReport } from '../../cluster/error-reports.ts';
import type { CommandService } from '../../cluster/links/command-channel.ts';
import type { ErrorReport } from '../../commit/core/types.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { asPgError } from '../../postgres/errors.ts';
import { listEntry, listIn, type NamedValues } from '../../postgres/server-profile.ts';
import { PgError } from '../../runtime/errors.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { SettingChange } from '../../sql/jobs/jobs.ts';
import type { Needs } from './obstacles.ts';
import { SettingsFile, undoCheck } from './settings-file.ts';

export const SETTINGS_SERVICE = 'server settings';

/** The name under which a reload is recorded; see catalog/sql/jobs/server-settings.sql. */
export const RELOAD = '';

/** The operations of the service, which are part of the peer protocol. */
const REQUEST = z.discriminatedUnion('operation', [
  z.object({
    operation: z.literal('check'),
    input: z.object({ name: z.string(), values: z.array(z.string()).readonly().nullable() }),
  }),
  z.object({ operation: z.literal('plan reset'), input: z.null() }),
  /** Stores the changes that were recorded up to this log index. */
  z.object({ operation: z.literal('store'), input: z.number() }),
]);
export type SettingsRequest = z.infer<typeof REQUEST>;

export interface SettingsAnswer {
  readonly error?: ErrorReport;
  readonly removed?: readonly string[];
  readonly kept?: readonly string[];
  /** The recorded changes that the node cannot store, each with the reason. */
  readonly refused?: readonly (readonly [name: string, reason: string])[];
}

interface Options {
  readonly self: NodeId;
  readonly firstDatabase: string;
  /** Runs the tasks one at a time, on a connection to the first database. */
  readonly withServer: <Result>(task: (client: ControlClient) => Promise<Result>) => Promise<Result>;
  readonly isServerUp: () => boolean;
  /** Whether this node accepts writes, or is a follower that has caught up. */
  readonly isCurrent: () => boolean;
  readonly committed: () => number;
  readonly needs: () => Needs;
  /** Called when the server's settings may have changed. */
  readonly onChanged: () => void;
  readonly log: Logger;
}

interface Recorded {
  readonly name: string;
  readonly arguments: string | null;
  readonly change: string;
}

/** The reload comes last. */
const UNSTORED = `SELECT * FROM multimaster.server_setting s WHERE NOT EXISTS (
  SELECT FROM multimaster.stored_setting t WHERE (t.name, t.change, t.node) = (s.name, s.change, $1))
ORDER BY s.name = '${RELOAD}', s.name`;

const FORGET_OTHER_NODES = 'DELETE FROM multimaster.stored_setting WHERE node <> $1';

const MARK_STORED = `INSERT INTO multimaster.stored_setting VALUES ($1, $2, $3)
ON CONFLICT (name) DO UPDATE SET change = excluded.change, node = excluded.node`;

const RECORDED_NAMES = 'SELECT name FROM multimaster.server_setting WHERE arguments IS NOT NULL';

/** Milliseconds after which a change that could not be stored is tried again. */
const RETRY_DELAY = 5000;
/** Milliseconds for which a request waits until this node has committed the change. */
const COMMIT_WAIT = 10_000;

/**
 * Stores each recorded change in the local server once, so that a later change on a direct connection stays. It also
 * answers the node on which a client runs ALTER SYSTEM.
 */
export class LocalSettings implements CommandService {
  readonly #options: Options;
  #dueAt = 0;
  #wasCurrent = false;
  #isPolling = false;
  /** The recorded changes that this server cannot store, each with the reason. */
  #refused = new Map<string, string>();

  constructor(options: Options) {
    this.#options = options;
  }

  /** Called when a commit may have recorded a change. */
  wake(database: string): void {
    if (database !== this.#options.firstDatabase) return;
    this.#dueAt = 0;
    this.poll();
  }

  /** Call this periodically. It uses the server only if there may be a change to store. */
  poll(): void {
    const { isServerUp, isCurrent, onChanged, log } = this.#options;
    if (isCurrent() && !this.#wasCurrent) {
      // The server may have been restarted, and a change of this node whose outcome was unknown may have committed.
      this.#dueAt = 0;
      onChanged();
    }
    this.#wasCurrent = isCurrent();
    if (this.#isPolling || performance.now() < this.#dueAt || !isServerUp()) return;
    [this.#isPolling, this.#dueAt] = [true, Infinity];
    void this.#storeAll()
      .catch((error: unknown) => log.info({ err: error }, 'could not store the changes of ALTER SYSTEM; retrying'))
      .finally(() => (this.#isPolling = false));
  }

  /** Adds to the server's profile the changes that it has refused, and what a pending restart would break. */
  async addProblems(profile: NamedValues): Promise<NamedValues> {
    const isPending = listIn(profile, 'pending restart').length > 0;
    const obstacles = isPending ? await this.#withFile((file) => file.restartObstacles()) : [];
    const refused = [...this.#refused].map(([name, reason]) => `${name}: ${reason}`);
    return [
      ...profile,
      listEntry('restart obstacles', [...listIn(profile, 'restart obstacles'), ...obstacles.map((one) => one.detail)]),
      listEntry('refused settings', refused),
    ];
  }

  async call(operation: string, input?: unknown): Promise<SettingsAnswer> {
    const request = REQUEST.parse({ operation, input });
    try {
      if (request.operation === 'store') return await this.#storeUpTo(request.input);
      return await this.#withFile(async (file, client) => {
        const recorded = (await client.ask<{ name: string }>(RECORDED_NAMES)).rows.map(({ name }) => name);
        if (request.operation === 'check') return await check(file, request.input, recorded, this.#options.self);
        const { removed, kept } = await file.planReset();
        return { removed: [...removed, ...recorded], kept };
      });
    } catch (error) {
      // A check that has lost its connection may have left its value.
      this.#dueAt = 0;
      return { error: toReport(asPgError(error)) };
    }
  }

  close(): Promise<void> {
    return Promise.resolve();
  }

  #withFile<Result>(task: (file: SettingsFile, client: ControlClient) => Promise<Result>): Promise<Result> {
    const { withServer, needs } = this.#options;
    return withServer(async (client) => {
      await this.#undoCheck(client);
      return await task(await SettingsFile.open(client, needs()), client);
    });
  }

  async #undoCheck(client: ControlClient): Promise<void> {
    if (await undoCheck(client, this.#options.self)) this.#options.onChanged();
  }

  async #storeUpTo(index: number): Promise<SettingsAnswer> {
    const expiry = performance.now() + COMMIT_WAIT;
    while (this.#options.committed() < index) {
      if (performance.now() > expiry) throw new PgError('55000', 'the node has not committed the change yet');
      await sleep(10);
    }
    await this.#storeAll();
    return { refused: [...this.#refused] };
  }

  async #storeAll(): Promise<void> {
    let isDone = false;
    try {
      isDone = await this.#options.withServer((client) => this.#store(client));
    } finally {
      if (!isDone) this.#dueAt = Math.min(this.#dueAt, performance.now() + RETRY_DELAY);
    }
  }

  /** Returns true if no change is left. */
  async #store(client: ControlClient): Promise<boolean> {
    const { self, needs, onChanged, log } = this.#options;
    await this.#undoCheck(client);
    const { rows } = await client.ask<Recorded>(UNSTORED, [self]);
    const refused = new Map<string, string>();
    if (rows.length > 0) {
      await client.ask(FORGET_OTHER_NODES, [self]);
      const file = await SettingsFile.open(client, needs());
      for (const row of rows) {
        const reason = row.name === RELOAD ? undefined : await tryToStore(file, row);
        if (reason !== undefined) refused.set(row.name, reason);
        else {
          // A change that is stored late has missed its reload.
          if (row.name === RELOAD || this.#refused.has(row.name)) await client.ask('SELECT pg_reload_conf()');
          await client.ask(MARK_STORED, [row.name, row.change, self]);
        }
      }
    }
    const news = [...refused].filter(([name, reason]) => this.#refused.get(name) !== reason);
    for (const [setting, reason] of news) log.warn({ setting, reason }, 'could not store a change of ALTER SYSTEM');
    if (news.length > 0 || rows.length > refused.size) onChanged();
    this.#refused = refused;
    return refused.size === 0;
  }
}

async function check(
  file: SettingsFile,
  change: SettingChange,
  recorded: readonly string[],
  self: NodeId,
): Promise<SettingsAnswer> {
  try {
    await file.check(change, self);
  } catch (error) {
    // After an upgrade of PostgreSQL, a recorded setting may no longer exist. RESET must still remove it.
    const isObsolete = asPgError(error).sqlstate === '42704' && recorded.includes(change.name);
    if (!isObsolete || change.values !== null) throw error;
  }
  return {};
}

/** Returns the reason if the server refuses the change. */
async function tryToStore(file: SettingsFile, { name, arguments: values }: Recorded): Promise<string | undefined> {
  try {
    await file.store({ name, values: values === null ? null : (JSON.parse(values) as string[]) });
    return undefined;
  } catch (error) {
    const { sqlstate, message, detail } = asPgError(error);
    if (/^(?:08|57P)/.test(sqlstate)) throw error;
    return detail ?? `${message}.`;
  }
}
