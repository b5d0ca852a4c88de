import { dirname, join } from 'node:path';
import * as z from 'zod';
import { ControlClient } from '../../postgres/control-client.ts';
import { CopyLoader } from './logical-copy/loader.ts';
import type { CopyHeader } from './logical-copy/frames.ts';
import { timeOf } from './logical-copy/names.ts';
import { dropCopies } from './logical-copy/swap.ts';
import { removeDurably, replaceDurably } from '../../runtime/durable-file.ts';
import { count, readStateFile } from '../../runtime/state-file.ts';
import { faultPoint } from '../../runtime/fault-points.ts';
import type { CopyRequest } from '../../cluster/messages.ts';
import type { CopyReceiver, CopyTarget } from './copy-target.ts';
import type { TargetServer } from './logical-copy/target-server.ts';

/**
 * The state of a logical copy, persisted in `data_dir` for crash recovery.
 *
 * - `loading`: staging databases may exist, and must be dropped.
 * - `complete`: the staging databases must replace the old databases.
 * - `placed`: the replacement is done. It must not be repeated, because roles may have changed since.
 */
export type LogicalCopyState =
  | { readonly state: 'loading' }
  | { readonly state: 'complete' | 'placed'; readonly header: CopyHeader; readonly time: string };

const STATE_SCHEMA = z.union([
  z.looseObject({ state: z.literal('loading') }),
  z.looseObject({ state: z.enum(['complete', 'placed']), header: z.looseObject({ index: count }), time: z.string() }),
]);

/** The file in `data_dir` that stores the `LogicalCopyState`. */
export const LOGICAL_COPY_FILE = 'logical-copy.json';

const readState = (path: string): LogicalCopyState | undefined =>
  readStateFile(path, STATE_SCHEMA) as LogicalCopyState | undefined;

/** Whether a complete copy has yet to replace the databases of the node with this `data_dir`. */
export const isInstallPending = (directory: string): boolean =>
  (readState(join(directory, LOGICAL_COPY_FILE))?.state ?? 'loading') !== 'loading';

/** Receives a logical copy into staging databases on this node's running server. */
export class LogicalTarget implements CopyTarget {
  readonly method = 'logical';
  readonly place = 'databases named …_pgmm_copy';
  readonly server: TargetServer;
  readonly #path: string;

  /** `directory` is the proxy's `data_dir`. */
  constructor(server: TargetServer, directory: string) {
    this.server = server;
    this.#path = join(directory, LOGICAL_COPY_FILE);
  }

  /** Reads the persisted state, or undefined if there is no copy. Rejects if the file is malformed. */
  note(): Promise<LogicalCopyState | undefined> {
    return Promise.resolve().then(() => readState(this.#path));
  }

  isInstallPending(): Promise<boolean> {
    return Promise.resolve(dirname(this.#path)).then(isInstallPending);
  }

  /** Whether PostgreSQL is reachable. Installing a logical copy needs a running server. */
  async canInstall(): Promise<boolean> {
    return this.request().then(
      () => true,
      () => false,
    );
  }

  async request(): Promise<CopyRequest> {
    const { server, maintenance, databases } = this.server;
    const client = new ControlClient({ ...server, database: maintenance, applicationName: 'pgmm copy' });
    await client.connect();
    try {
      const { rows } = await client.ask<{ major: number }>(
        `SELECT pg_catalog.current_setting('server_version_num')::pg_catalog.int4 / 10000 AS major`,
      );
      return { method: this.method, major: rows[0].major, architecture: process.arch, databases, all: true };
    } finally {
      await client.end();
    }
  }

  /** Removes an incomplete copy. If no copy was begun, PostgreSQL is not contacted and need not be running. */
  async discard(): Promise<void> {
    if ((await this.note()) === undefined) return;
    await dropCopies(this.server);
    await removeDurably(this.#path);
  }

  async begin(): Promise<CopyReceiver> {
    await this.#write({ state: 'loading' });
    await dropCopies(this.server);
    const loader = new CopyLoader(this.server);
    let header: CopyHeader;
    return {
      push: (bytes) => loader.push(bytes),
      finish: async () => {
        header = await loader.finish();
      },
      complete: async () => {
        await this.#write({ state: 'complete', header, time: timeOf(new Date()) });
        faultPoint('copy.noted');
      },
      abandon: () => loader.abandon(),
    };
  }

  /** Records that the copied databases have replaced the old ones. They still carry the donor's node identity. */
  markPlaced(note: Extract<LogicalCopyState, { header: CopyHeader }>): Promise<void> {
    return this.#write({ ...note, state: 'placed' });
  }

  /** Ends the installation by removing the state file. */
  finishInstall(): Promise<void> {
    return removeDurably(this.#path);
  }

  #write(note: LogicalCopyState): Promise<void> {
    return replaceDurably(this.#path, JSON.stringify(note));
  }
}
