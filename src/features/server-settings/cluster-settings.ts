import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { CommandError, UNREACHABLE, type CommandService } from '../../cluster/links/command-channel.ts';
import type { AnnouncedDdl, ClusterJobs, JobWait } from '../../ports/schema.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { asPgError } from '../../postgres/errors.ts';
import { belongsToMachine } from '../../postgres/server-settings.ts';
import { withTimeout } from '../../runtime/deadline.ts';
import { PgError } from '../../runtime/errors.ts';
import type { NodeId } from '../../runtime/ids.ts';
import { plainLiteral } from '../../runtime/sql-text.ts';
import { toMilliseconds } from '../../session/wait.ts';
import type { JobStatement, SettingChange } from '../../sql/jobs/jobs.ts';
import { JobWaiter } from '../jobs/job-center.ts';
import { RELOAD, type SettingsAnswer, type SettingsRequest } from './local-settings.ts';
import { NOT_ALLOWED } from './settings-file.ts';

interface Options {
  readonly self: NodeId;
  /** Receives the jobs other than ALTER SYSTEM. */
  readonly jobs: ClusterJobs;
  readonly withServer: <Result>(task: (client: ControlClient) => Promise<Result>) => Promise<Result>;
  readonly members: () => readonly NodeId[];
  /** Opens the service `LocalSettings` of a node. */
  readonly open: (node: NodeId) => Promise<CommandService>;
  /** Returns the reason why no change can be recorded now, if any. */
  readonly refusal: () => PgError | undefined;
  /** Runs a statement in the first database of every node, and returns a log index at which it has committed. */
  readonly write: (sql: string) => Promise<number>;
}

type NodeAnswer = SettingsAnswer & { readonly node: NodeId };

const RIGHTS = `SELECT current_setting('allow_alter_system', true) IS DISTINCT FROM 'off' AS "isAllowed",
  coalesce(has_parameter_privilege(oid, $2, 'ALTER SYSTEM'), rolsuper) AS "isGranted" FROM pg_roles WHERE rolname = $1`;

/** Milliseconds after which a member that neither answers nor is excluded fails the request. */
const ANSWER_TIMEOUT = 15_000;
const POLL_INTERVAL = 100;
/** The milliseconds that the statement may last however short its statement_timeout is, as for any job. */
const SHORTEST_DEADLINE = 1000;
/** Milliseconds after which a reload is reported as failed. The client's backend waits only slightly longer. */
const RELOAD_TIMEOUT = 15_000;

const MAY_APPLY = 'The change is being committed, so all nodes may still store it.';
const RELOAD_TIMED_OUT = new PgError('55000', 'the other nodes did not answer in time');

/** Runs a client's ALTER SYSTEM or pg_reload_conf() for the whole cluster (docs/internals/settings.md). */
export class ClusterSettings implements ClusterJobs {
  readonly #options: Options;

  constructor(options: Options) {
    this.#options = options;
  }

  submit(database: string, job: JobStatement, as: AnnouncedDdl, wake: () => void): JobWait {
    if (job.action !== 'alter-system') return this.#options.jobs.submit(database, job, as, wake);
    let isRecording = false;
    const cancel = (cause: string): void =>
      wait.finish(
        new PgError('57014', `canceling statement due to ${cause}`, { detail: isRecording ? MAY_APPLY : undefined }),
      );
    const wait: JobWaiter = new JobWaiter(wake, () => cancel('user request'));
    const timeout = toMilliseconds(as.settings['statement_timeout']);
    if (timeout > 0) wait.after(Math.max(timeout, SHORTEST_DEADLINE), () => cancel('statement timeout'));
    const run = async (): Promise<void> => {
      await this.#authorize(as.role, job.setting?.name);
      const changes = job.setting === undefined ? await this.#planReset(wait) : await this.#check(job.setting);
      if (wait.result !== undefined || changes.length === 0) return;
      isRecording = true;
      for (const warning of await this.#record(changes)) wait.notice(warning);
    };
    run().then(
      () => wait.finish(undefined),
      (error: unknown) => wait.finish(asPgError(error)),
    );
    return wait;
  }

  /** The caller has checked the client's privilege. */
  async reload(): Promise<void> {
    const refusal = this.#options.refusal();
    if (refusal !== undefined) throw refusal;
    const recording = this.#record([{ name: RELOAD, values: null }]).then((warnings) => warnings.at(0), asPgError);
    const failure = await withTimeout(recording, RELOAD_TIMEOUT, RELOAD_TIMED_OUT);
    if (failure !== undefined) throw failure;
  }

  /** Makes PostgreSQL's checks in its order, before any check that could tell the role something about a machine. */
  async #authorize(role: string, name: string | undefined): Promise<void> {
    const { rows } = await this.#options.withServer((client) =>
      client.ask<{ isAllowed: boolean; isGranted: boolean }>(RIGHTS, [role, name ?? null]),
    );
    if (rows.at(0)?.isAllowed === false) throw NOT_ALLOWED;
    const action = name === undefined ? 'perform ALTER SYSTEM RESET ALL' : `set parameter "${name}"`;
    if (rows.at(0)?.isGranted !== true) throw new PgError('42501', `permission denied to ${action}`);
    if (name !== undefined && belongsToMachine(name))
      throw new PgError('0A000', `parameter "${name}" cannot be changed through a proxy`, {
        detail: 'It belongs to one machine, but ALTER SYSTEM through a proxy changes all nodes.',
        hint: "Run the statement on a direct connection to that node's PostgreSQL server.",
      });
    const refusal = this.#options.refusal();
    if (refusal !== undefined) throw refusal;
  }

  async #check(change: SettingChange): Promise<SettingChange[]> {
    this.#raiseFailure(await this.#askMembers({ operation: 'check', input: change }));
    return [change];
  }

  /** Turns RESET ALL into a RESET of each setting that no member must keep. */
  async #planReset(wait: JobWaiter): Promise<SettingChange[]> {
    const answers = await this.#askMembers({ operation: 'plan reset', input: null });
    this.#raiseFailure(answers);
    const kept = new Set(answers.flatMap((answer) => answer.kept ?? []));
    const removed = new Set(answers.flatMap((answer) => answer.removed ?? []));
    if (kept.size > 0) {
      const detail = `These belong to one machine, or the cluster needs them: ${[...kept].sort().join(', ')}.`;
      wait.notice(new PgError('01000', 'some parameters were not reset', { severity: 'WARNING', detail }));
    }
    return [...removed].filter((name) => !kept.has(name)).map((name) => ({ name, values: null }));
  }

  /** Throws this node's error, or else that of the first node that has one. Names the node unless all have failed. */
  #raiseFailure(answers: readonly NodeAnswer[]): void {
    const failed = answers.filter(({ error }) => error !== undefined);
    const { node, error } = failed.find((one) => one.node === this.#options.self) ?? failed.at(0) ?? {};
    if (error === undefined) return;
    const place = failed.length < answers.length ? `This error was reported by node ${node}.` : '';
    const detail = `${error.detail ?? ''} ${place}`.trim() || undefined;
    throw new PgError(error.sqlstate, error.message, { detail, hint: error.hint });
  }

  /** Commits the changes and waits until the members have stored them. Returns a warning for each that has not. */
  async #record(changes: readonly SettingChange[]): Promise<PgError[]> {
    const names = changes.map(({ name }) => plainLiteral(name));
    const lists = changes.map(({ values }) => (values === null ? 'NULL' : plainLiteral(JSON.stringify(values))));
    const index = await this.#options.write(
      `SELECT multimaster.record_settings('${randomUUID()}', ARRAY[${names.join()}], ARRAY[${lists.join()}])`,
    );
    const answers = await this.#askMembers({ operation: 'store', input: index });
    return answers.flatMap(({ node, error, refused = [] }) => {
      const own = refused.find(([name]) => changes.some((change) => change.name === name));
      const detail = own?.[1] ?? (error && `${error.message}.`);
      if (detail === undefined) return [];
      const hint = 'The node keeps trying. "pgmm status" shows the differences between the nodes.';
      return new PgError('01000', `node ${node} has not applied the change yet`, { severity: 'WARNING', detail, hint });
    });
  }

  async #askMembers(request: SettingsRequest): Promise<NodeAnswer[]> {
    return (await Promise.all(this.#options.members().map((node) => this.#ask(node, request)))).flat();
  }

  /** Waits for a member as a commit does: until it answers, or is excluded. An excluded node has no answer. */
  async #ask(node: NodeId, request: SettingsRequest): Promise<NodeAnswer[]> {
    const expiry = performance.now() + ANSWER_TIMEOUT;
    let calling = this.#call(node, request);
    while (this.#options.members().includes(node)) {
      const pause = sleep(POLL_INTERVAL, undefined);
      const answer = await Promise.race([calling, pause]);
      const isLost = answer === undefined || /^(?:08|57P)/.test(answer.error?.sqlstate ?? '');
      if (!isLost || performance.now() > expiry)
        return [{ node, ...(answer ?? { error: { sqlstate: '55000', message: `node ${node} did not answer` } }) }];
      await pause;
      if (answer !== undefined) calling = this.#call(node, request);
    }
    return [];
  }

  /** Never rejects. */
  async #call(node: NodeId, { operation, input }: SettingsRequest): Promise<SettingsAnswer> {
    try {
      const service = await this.#options.open(node);
      return (await service.call(operation, input).finally(() => void service.close())) as SettingsAnswer;
    } catch (error) {
      const sqlstate = error instanceof CommandError && error.code === UNREACHABLE ? '08006' : '55000';
      return { error: { sqlstate, message: (error as Error).message } };
    }
  }
}
