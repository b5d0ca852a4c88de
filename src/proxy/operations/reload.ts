import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { NeedsOperator } from '../../admin/invitation.ts';
import { changesBetween, type Change } from '../../config/changes.ts';
import { loadConfig } from '../../config/load.ts';
import type { Config } from '../../config/schema.ts';
import { replaceDurably } from '../../runtime/durable-file.ts';
import { nodeId, type NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { secureContext } from '../../session/frontend/client-tls.ts';
import { rewriteConfig, withNode } from './config-file.ts';
import { readTls } from '../listener-settings.ts';

/** Both in `data_dir`: written by `pgmm reload` before it sends SIGHUP, and what it is answered. */
export const RELOAD_REQUEST = 'reload-request';
export const RELOAD_ANSWER = 'reload-answer';

export interface ReloadRequest {
  /** Tells the answer from one to somebody else. */
  readonly id: string;
  /** Only say what would change. */
  readonly dryRun: boolean;
  /** Only say whether this node could come or leave now. The file is not read. */
  readonly about?: { readonly node: NodeId; readonly leaves: boolean };
}

/** Names of settings, never values: some are secret. */
export interface ReloadAnswer {
  readonly id: string | null;
  readonly applied: readonly string[];
  /** Those that run otherwise than the file has them until the proxy is started again. */
  readonly afterRestart: readonly string[];
  /** Why nothing was changed; empty if the file was right. */
  readonly problems: readonly string[];
  /** The answer to `about`: null if nothing stands in the way. Not said by earlier versions. */
  readonly objection?: string | null;
}

export interface ReloaderOptions {
  readonly file: string;
  /** What the proxy runs with. Settings that take no restart change in this very object, which all its parts ask. */
  readonly config: Config;
  readonly log: Logger;
  /** Why this node can't be added to those that run now, or leave them; undefined if it can. */
  readonly objection: (node: NodeId, leaves: boolean) => string | undefined;
  /** The configuration has changed. */
  readonly reloaded: () => void;
}

/** Reads the configuration file of a running proxy anew. */
export class Reloader {
  readonly #options: ReloaderOptions;
  #isAdding = false;

  constructor(options: ReloaderOptions) {
    this.#options = options;
  }

  /** Somebody has asked for it, by SIGHUP alone or with a request in `data_dir`. */
  async onSignal(): Promise<void> {
    const { config, log } = this.#options;
    try {
      const request = this.#takeRequest();
      const answer = this.#reload(request);
      if (request !== undefined) await replaceDurably(join(config.dataDir, RELOAD_ANSWER), JSON.stringify(answer));
    } catch (error) {
      log.error({ err: error }, `could not reload the configuration: ${(error as Error).message}`);
    }
  }

  /** Puts a new node into the file, and reads that anew. Rejects with the reason, and leaves the file as it was. */
  async addNode(entry: { readonly id: number }): Promise<void> {
    const { file, config, objection, log } = this.#options;
    if (config.nodes.some(({ id }) => id === entry.id)) throw new Error(`node ${entry.id} already exists`);
    const reason = this.#isAdding ? 'another node is being added' : objection(nodeId(entry.id), false);
    if (reason !== undefined) throw new Error(reason);
    this.#isAdding = true;
    try {
      const before = readFileSync(file, 'utf8');
      await this.#writeNode(entry);
      const { problems } = this.#reload();
      if (problems.length > 0) {
        await rewriteConfig(file, before);
        throw new Error(problems.join('; '));
      }
      log.info({ entry }, `"pgmm join" has added node ${entry.id} to ${file}`);
    } finally {
      this.#isAdding = false;
    }
  }

  async #writeNode(entry: { readonly id: number }): Promise<void> {
    const { file, log } = this.#options;
    try {
      await rewriteConfig(file, withNode(file, entry.id, entry));
    } catch (error) {
      const { code } = ((error as Error).cause ?? error) as NodeJS.ErrnoException;
      if (code === undefined) throw error;
      log.warn({ err: error }, `"pgmm join" could not add node ${entry.id} to ${file}`);
      throw new NeedsOperator(`its proxy cannot write ${file} (${code})`, { cause: error });
    }
  }

  #takeRequest(): ReloadRequest | undefined {
    const path = join(this.#options.config.dataDir, RELOAD_REQUEST);
    try {
      const request = JSON.parse(readFileSync(path, 'utf8')) as ReloadRequest;
      rmSync(path);
      return request;
    } catch (error) {
      // A signal without one; or one that is still being written, whose own signal follows.
      if ((error as NodeJS.ErrnoException).code === 'ENOENT' || error instanceof SyntaxError) return undefined;
      throw error;
    }
  }

  #reload({ id, dryRun, about }: ReloadRequest = { id: '', dryRun: false }): ReloadAnswer {
    const { config, log, file } = this.#options;
    if (about !== undefined) {
      const objection = this.#options.objection(about.node, about.leaves) ?? null;
      return { id, applied: [], afterRestart: [], problems: [], objection };
    }
    let changes: Change[];
    try {
      changes = this.#withNodeChange(readChanges(config, file));
    } catch (error) {
      const problems = (error as Error).message.split('\n');
      for (const problem of problems) log.error(`the configuration was not changed: ${problem}`);
      return { id, applied: [], afterRestart: [], problems };
    }
    const named = (due: Change['due']) => changes.filter((one) => one.due === due).map(({ setting }) => setting);
    const answer = { id, applied: named('reload'), afterRestart: named('restart'), problems: [] };
    if (dryRun) return answer;
    for (const { due, apply } of changes) if (due === 'reload') apply();
    log.level = config.log.level;
    this.#options.reloaded();
    log.info({ applied: answer.applied }, `configuration reloaded: ${listed(answer.applied) || 'nothing to apply'}`);
    if (answer.afterRestart.length > 0)
      log.warn({ settings: answer.afterRestart }, `changed, but requires a restart: ${listed(answer.afterRestart)}`);
    return answer;
  }

  /** A node comes or leaves without a restart. What stands in its way would be no better after one, so all waits. */
  #withNodeChange(changes: Change[]): Change[] {
    const { file, objection } = this.#options;
    const ofNodes = changes.filter(({ adds, removes }) => (adds ?? removes) !== undefined);
    for (const { setting, adds, removes } of ofNodes) {
      const leaves = adds === undefined;
      const reason =
        ofNodes.length > 1 ? 'only one node can be added or removed at a time' : objection((adds ?? removes)!, leaves);
      if (reason !== undefined)
        throw new Error(`${file}: ${setting}: cannot be ${leaves ? 'removed' : 'added'} now: ${reason}`);
    }
    return changes.map((one) => (ofNodes.includes(one) ? { ...one, due: 'reload' } : one));
  }
}

const listed = (settings: readonly string[]): string => settings.join(', ');

/** Throws, with everything that is wrong, before anything has changed. */
function readChanges(config: Config, file: string): Change[] {
  const next = loadConfig(file);
  try {
    secureContext(readTls(next));
  } catch (error) {
    throw new Error(`${file}: listen.tls: expected a certificate and its key: ${(error as Error).message}`);
  }
  return changesBetween(config, next);
}
