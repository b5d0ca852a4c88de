import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { NeedsOperator } from '../../admin/needs-operator.ts';
import type { SecretProgress } from '../../cluster/secrets/progress.ts';
import type { SecretChange } from '../../cluster/secrets/secret-change.ts';
import { changesBetween, type Change } from '../../config/changes.ts';
import { readText } from '../../config/file-text.ts';
import { loadConfig } from '../../config/load.ts';
import { PASSWORDS } from '../../config/own-passwords.ts';
import { allNodes, type Config } from '../../config/schema.ts';
import { replaceDurably } from '../../runtime/durable-file.ts';
import { nodeId, type NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { secureContext } from '../../session/frontend/client-tls.ts';
import { rewriteConfig, withNode } from './config-file.ts';
import { readTls } from '../listener-settings.ts';

/**
 * Two files in `data_dir`. `pgmm reload` writes the request before it sends SIGHUP, and the proxy writes the answer.
 */
export const RELOAD_REQUEST = 'reload-request';
export const RELOAD_ANSWER = 'reload-answer';

export interface ReloadRequest {
  /** The request's ID. The answer repeats it, so that the command can ignore answers to other requests. */
  readonly id: string;
  /** Whether to report the changes without applying them. */
  readonly dryRun: boolean;
  /**
   * If set, the proxy only reports whether the given node could be added or removed now, and does not read the
   * configuration file.
   */
  readonly about?: { readonly node: NodeId; readonly leaves: boolean };
  /** Set by `pgmm nodes`. A file alone cannot make one of two nodes continue without the other. */
  readonly isCommand?: true;
  /** If set, the proxy only reports or finishes a change of the cluster's secret, and does not read the file. */
  readonly secret?: 'show' | 'finish' | 'force';
}

/** The result of a reload. It lists settings by name only, because some values are secret. */
export interface ReloadAnswer {
  readonly id: string | null;
  readonly applied: readonly string[];
  /** The changed settings that keep their old values until the proxy restarts. */
  readonly afterRestart: readonly string[];
  /** The errors that prevented the reload; empty on success. */
  readonly problems: readonly string[];
  /**
   * If the request asked whether a node can be added or removed: the reason why not, or null if it can.
   */
  readonly objection?: string | null;
  /** The answer to a request about the cluster's secret. */
  readonly secret?: SecretProgress;
}

export interface ReloaderOptions {
  readonly file: string;
  /** The running configuration, which all parts of the proxy share. A reload modifies this object in place. */
  readonly config: Config;
  readonly log: Logger;
  /** Returns why the given node cannot be added to the running cluster, or removed from it; undefined if it can. */
  readonly objection: (node: NodeId, leaves: boolean, isCommand: boolean) => string | undefined;
  /** Returns undefined until the proxy has started. */
  readonly secrets: () => SecretChange | undefined;
  /** Called after a reload has been applied. */
  readonly reloaded: () => void;
}

/** Reloads the configuration file of a running proxy. */
export class Reloader {
  readonly #options: ReloaderOptions;
  #isAdding = false;

  constructor(options: ReloaderOptions) {
    this.#options = options;
  }

  /** Handles SIGHUP: reloads the file, and writes an answer if `pgmm reload` has left a request in `data_dir`. */
  async onSignal(): Promise<void> {
    const { config, log } = this.#options;
    try {
      const request = this.#takeRequest();
      const answer = request?.secret === undefined ? this.#reload(request) : this.#answerAboutSecret(request);
      await config.postgres[PASSWORDS]?.flushed();
      if (request !== undefined) await replaceDurably(join(config.dataDir, RELOAD_ANSWER), JSON.stringify(answer));
    } catch (error) {
      log.error({ err: error }, `could not reload the configuration: ${(error as Error).message}`);
    }
  }

  /**
   * Adds a node to the configuration file and reloads it. On failure, rejects with the reason and leaves the file
   * unchanged.
   */
  async addNode(entry: { readonly id: number }): Promise<void> {
    const { file, config, objection, log } = this.#options;
    if (allNodes(config).some(({ id }) => id === entry.id)) throw new Error(`node ${entry.id} already exists`);
    const reason = this.#isAdding ? 'another node is being added' : objection(nodeId(entry.id), false, true);
    if (reason !== undefined) throw new Error(reason);
    this.#isAdding = true;
    try {
      const before = readText(file);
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

  get #secrets(): SecretChange {
    const secrets = this.#options.secrets();
    if (secrets === undefined) throw new Error('the proxy has not started yet');
    return secrets;
  }

  #answerAboutSecret({ id, secret }: ReloadRequest): ReloadAnswer {
    const answer = { id, applied: [], afterRestart: [], problems: [] };
    try {
      if (secret !== 'show') this.#secrets.finish(secret === 'force');
      return { ...answer, secret: this.#secrets.progress };
    } catch (error) {
      return { ...answer, problems: [(error as Error).message] };
    }
  }

  /** This must be the last step that can refuse a reload, because it takes effect unless it throws. */
  #beginSecretChange(changes: readonly Change[], dryRun: boolean): void {
    const secret = changes.find(({ setting }) => setting === 'cluster.secret')?.value;
    try {
      if (typeof secret === 'string') this.#secrets.begin(secret, dryRun);
    } catch (error) {
      const { message } = error as Error;
      throw new Error(`${this.#options.file}: cluster.secret: cannot be changed now: ${message}`, { cause: error });
    }
  }

  #takeRequest(): ReloadRequest | undefined {
    const path = join(this.#options.config.dataDir, RELOAD_REQUEST);
    try {
      const request = JSON.parse(readFileSync(path, 'utf8')) as ReloadRequest;
      rmSync(path);
      return request;
    } catch (error) {
      // Either the signal came without a request, or the request is still being written and its own signal will follow.
      if ((error as NodeJS.ErrnoException).code === 'ENOENT' || error instanceof SyntaxError) return undefined;
      throw error;
    }
  }

  #reload({ id, dryRun, about, isCommand }: ReloadRequest = { id: '', dryRun: false }): ReloadAnswer {
    const { config, log, file } = this.#options;
    if (about !== undefined) {
      const objection = this.#options.objection(about.node, about.leaves, true) ?? null;
      return { id, applied: [], afterRestart: [], problems: [], objection };
    }
    let changes: Change[];
    try {
      changes = this.#withNodeChange(readChanges(config, file), isCommand === true);
      this.#beginSecretChange(changes, dryRun);
    } catch (error) {
      const problems = (error as Error).message.split('\n');
      for (const problem of problems) log.error(`the configuration was not changed: ${problem}`);
      return { id, applied: [], afterRestart: [], problems };
    }
    const named = (due: Change['due']) => changes.filter((one) => one.due === due).map(({ setting }) => setting);
    const answer = { id, applied: named('reload'), afterRestart: named('restart'), problems: [] };
    if (dryRun) return answer;
    for (const { due, apply } of changes) if (due === 'reload') apply();
    config.postgres[PASSWORDS]?.refresh();
    log.level = config.log.level;
    this.#options.reloaded();
    log.info({ applied: answer.applied }, `configuration reloaded: ${listed(answer.applied) || 'nothing to apply'}`);
    if (answer.afterRestart.length > 0)
      log.warn({ settings: answer.afterRestart }, `changed, but requires a restart: ${listed(answer.afterRestart)}`);
    return answer;
  }

  /**
   * If `changes` adds or removes a node, marks that change as one that a reload can apply. Throws if the cluster cannot
   * accept the change now, so that the whole reload fails. Reporting it as needing a restart would be wrong, because a
   * restart would not help.
   */
  #withNodeChange(changes: Change[], isCommand: boolean): Change[] {
    const { file, objection } = this.#options;
    const ofNodes = changes.filter(({ adds, removes }) => (adds ?? removes) !== undefined);
    for (const { setting, adds, removes } of ofNodes) {
      const leaves = adds === undefined;
      const reason =
        ofNodes.length > 1
          ? 'only one node can be added or removed at a time'
          : objection((adds ?? removes)!, leaves, isCommand);
      if (reason !== undefined)
        throw new Error(`${file}: ${setting}: cannot be ${leaves ? 'removed' : 'added'} now: ${reason}`);
    }
    return changes.map((one) => (ofNodes.includes(one) ? { ...one, due: 'reload' } : one));
  }
}

const listed = (settings: readonly string[]): string => settings.join(', ');

/**
 * Loads the file and returns its differences from `config`, without applying them. Throws with all problems if the file
 * is invalid.
 */
function readChanges(config: Config, file: string): Change[] {
  const next = loadConfig(file);
  try {
    secureContext(readTls(next));
  } catch (error) {
    throw new Error(`${file}: listen.tls: expected a certificate and its key: ${(error as Error).message}`);
  }
  return changesBetween(config, next);
}
