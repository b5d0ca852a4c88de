import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { periodically } from '../../runtime/periodic.ts';
import type { LostHistory } from '../../cluster/catch-up/catch-up-problems.ts';
import { IncompatibleDonor, type CloneClient } from './clone-client.ts';
import { chooseCopy, type Choice, type CopyMethod, type CopyReceiver, type CopyTarget } from './copy-target.ts';
import { describeSlots } from './foreign-slots.ts';
import { commandText, COPY_REQUESTED } from '../../runtime/command-text.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';

/**
 * The file in `data_dir` by which `pgmm reclone` requests a copy. It is empty, or contains the ID of the required
 * donor. The file stays until the copy is installed, because its presence also keeps clients and commits away from a
 * new node's empty server (proxy/admission.ts).
 */
export const REQUEST_FILE = 'reclone-request';

export interface RecloneStatus {
  /**
   * `held` means that a copy is needed but blocked, for the reason in `problem`. `finishing` means that all data has
   * arrived and is being verified; a logical copy also builds its indexes and constraints then.
   */
  readonly state: 'held' | 'copying' | 'finishing' | 'complete' | 'failed';
  readonly method: CopyMethod | null;
  readonly donor: number | null;
  /** The bytes received so far. `total` is the donor's estimate for the whole copy. */
  readonly bytes: number;
  readonly total: number;
  readonly problem: string | null;
}

export interface Donor {
  readonly node: NodeId;
  /** A lower bound for the log index that the donor has committed. */
  readonly committed: LogIndex;
  /** Whether the donor may have writes that bypassed its proxy, which a copy would contain too. */
  readonly bypassed: boolean;
}

interface Need {
  readonly asked: boolean;
  readonly reason: string;
  /** The donor that the operator has chosen. */
  readonly from?: number;
}

export interface RecloneOptions {
  readonly automatic: boolean;
  /** A staging area for each available copy method, in order of preference. */
  readonly targets: readonly CopyTarget[];
  /** The explanation to log if `targets` is empty. */
  readonly unusable: string;
  readonly wait: number;
  /** The proxy's `data_dir`. */
  readonly directory: string;
  /** The other nodes, without witnesses. */
  readonly others: readonly NodeId[];
  readonly client: CloneClient;
  readonly hopeless: () => LostHistory | undefined;
  /** Returns the reachable members, the preferred donor first. */
  readonly donors: () => readonly Donor[];
  /**
   * Describes what could be lost by replacing this node's data, or returns undefined if nothing would be. If there is a
   * risk, only an operator may start a reclone.
   */
  readonly dataLossRisk: () => string | undefined;
  /** Lists other programs' replication slots, which a reclone would lose. Any such slot prevents an automatic copy. */
  readonly slots?: () => Promise<readonly string[] | Error>;
  readonly isMember: () => boolean;
  /** Called when a copy is complete. The proxy must then stop, so that the copy can be installed. */
  readonly complete: () => void;
  readonly log: Logger;
}

const HISTORY_LOST = 'no other node still has the history that this node lacks';
const manualRecloneHint = (): string =>
  `copy another node's data with "${commandText('reclone')}" (docs/how-to/reclone.md)`;
/** In milliseconds: how often to check whether a copy is needed, and how long to wait after a failed attempt. */
const INTERVAL = 1000;
const RETRY_DELAY = 5000;
/** For this many polls, the lack of a donor is not reported, because the node may not know the members yet. */
const STARTING_POLLS = 5;

/**
 * Fetches a copy of another node's data when this node can no longer catch up, or when an operator requests it. The
 * copy is staged beside the current data until it is complete and flushed. It is installed later, while the proxy is
 * stopped (proxy/operations/install-copy.ts).
 */
export class Recloner {
  readonly #options: RecloneOptions;
  #status: RecloneStatus | null = null;
  #copyIndex: LogIndex | undefined;
  #running: Promise<void> | undefined;
  #stopPolling: (() => void) | undefined;
  #notBefore = 0;
  #polls = 0;
  readonly #failed = new Set<NodeId>();
  /** The pairs of method and donor that have proved incompatible. `#lastIncompatibility` has the latest error. */
  readonly #incompatible = new Set<string>();
  #lastIncompatibility = '';
  #receiver: CopyReceiver | undefined;
  readonly #lifecycle = new Lifecycle();

  constructor(options: RecloneOptions) {
    this.#options = options;
  }

  get status(): RecloneStatus | null {
    return this.#status;
  }

  /**
   * A lower bound for the log index of the copy in progress; undefined if there is no copy. Installing the copy can set
   * this node back as far as this index. The other nodes must therefore retain all later transactions, even those that
   * this node has already committed.
   */
  get copyIndex(): LogIndex | undefined {
    return this.#copyIndex;
  }

  start(): void {
    this.#running = this.#resume().finally(() => (this.#running = undefined));
    this.#stopPolling = periodically(INTERVAL, () => this.#poll());
  }

  /** If a complete copy is still not installed when the proxy starts, schedules another attempt to install it. */
  async #resume(): Promise<void> {
    const { targets, log } = this.#options;
    for (const target of targets) {
      try {
        if (!(await target.isInstallPending())) continue;
      } catch (error) {
        log.error(
          { err: error },
          `could not check whether a ${target.method} copy is complete: ${(error as Error).message}`,
        );
        continue;
      }
      this.#status = { ...EMPTY_STATUS, state: 'complete', method: target.method };
      this.#completeLater(target);
      return;
    }
  }

  #completeLater(target: CopyTarget): void {
    this.#lifecycle.after(RETRY_DELAY, () => {
      void target.canInstall().then((isReady) => {
        if (this.#lifecycle.isStopped()) return;
        if (isReady) this.#options.complete();
        else this.#completeLater(target);
      });
    });
  }

  async stop(): Promise<void> {
    this.#lifecycle.stop();
    this.#stopPolling?.();
    this.#options.client.stop();
    this.#receiver?.abandon();
    await this.#running;
  }

  #poll(): void {
    this.#polls += 1;
    const now = performance.now();
    if (this.#running !== undefined || this.#status?.state === 'complete' || now < this.#notBefore) return;
    const need = this.#need(now);
    if (need === undefined) {
      if (this.#status?.state === 'held') this.#status = null;
      return;
    }
    const { targets, unusable } = this.#options;
    if (targets.length === 0) return this.#reportBlocked(`${need.reason}, but ${unusable}`);
    const objection = this.#objection(need);
    if (objection !== undefined) return this.#reportBlocked(objection);
    const choice = this.#chooseDonor(need);
    if (choice === undefined) return;
    const target = targets.find(({ method }) => method === choice.method)!;
    this.#running = this.#copy(target, choice.donor, need).finally(() => (this.#running = undefined));
  }

  /** Returns why a copy is needed, or undefined if it is not. */
  #need(now: number): Need | undefined {
    const { hopeless, others, wait, isMember, directory } = this.#options;
    const request = join(directory, REQUEST_FILE);
    const size = statSync(request, { throwIfNoEntry: false })?.size;
    if (size !== undefined) {
      const from = size === 0 ? 0 : Number(readFileSync(request, 'utf8'));
      return { asked: true, reason: COPY_REQUESTED, ...(from > 0 && { from }) };
    }
    const lost = hopeless();
    if (lost === undefined || isMember()) return undefined;
    const noHistoryLeft = others.every((node) => lost.gone.has(node));
    return noHistoryLeft || now - lost.since >= wait ? { asked: false, reason: HISTORY_LOST } : undefined;
  }

  /** Returns the reason why the copy must wait for an operator's request, or undefined if it may proceed. */
  #objection({ asked, reason }: Need): string | undefined {
    const { automatic, dataLossRisk } = this.#options;
    if (asked) return undefined;
    if (!automatic) return `${reason}: ${manualRecloneHint()}`;
    const risk = dataLossRisk();
    return risk === undefined ? undefined : `${reason}, but ${risk}`;
  }

  /**
   * Chooses a donor and a method that is compatible with it. Donors that have failed come last. A donor with writes
   * that bypassed its proxy is used only if an operator has requested the copy and there is no other donor.
   */
  #chooseDonor({ asked, reason, from }: Need): Choice | undefined {
    const donors = this.#options.donors().filter(({ node }) => from === undefined || node === from);
    if (donors.length === 0 && this.#polls <= STARTING_POLLS) return undefined;
    if (from !== undefined && donors.length === 0) {
      this.#reportBlocked(`${reason} from node ${from}, which is not a reachable member`);
      return undefined;
    }
    const clean = donors.filter(({ bypassed }) => !bypassed);
    const usable = clean.length > 0 || !asked ? clean : donors;
    if (usable.length === 0) {
      const bypassed = donors.map(({ node }) => node).join(' and ');
      this.#reportBlocked(
        donors.length === 0
          ? `${reason}, but no member of the cluster is reachable`
          : `${reason}, but writes may have bypassed the proxy of node ${bypassed}, and a copy would contain them: ` +
              manualRecloneHint(),
      );
      return undefined;
    }
    const methods = this.#options.targets.map(({ method }) => method);
    const nodes = usable.map(({ node }) => node);
    const choice = chooseCopy(methods, nodes, this.#failed, (one) => this.#incompatible.has(nameOf(one)));
    if (choice === undefined) {
      this.#reportBlocked(`${reason}, but no member has data that can be copied here: ${this.#lastIncompatibility}`);
      // Try all donors again later, because a server may have been replaced by a compatible one.
      this.#incompatible.clear();
      this.#notBefore = performance.now() + RETRY_DELAY;
    } else if (usable.some(({ node, bypassed }) => node === choice.donor && bypassed))
      this.#options.log.warn(`the copy will contain any writes that bypassed the proxy of node ${choice.donor}`);
    return choice;
  }

  /** Shows in the status that a needed copy is blocked. The problem is logged only when it changes. */
  #reportBlocked(problem: string): void {
    if (this.#status?.problem !== problem) this.#options.log.error(problem);
    this.#status = { ...EMPTY_STATUS, state: 'held', problem };
  }

  async #copy(target: CopyTarget, donor: NodeId, need: Need): Promise<void> {
    const { log, complete } = this.#options;
    const { method } = target;
    const slots = need.asked ? undefined : await this.#options.slots?.();
    if (slots !== undefined && !(slots instanceof Error) && slots.length > 0) {
      this.#notBefore = performance.now() + RETRY_DELAY;
      this.#reportBlocked(`${need.reason}, but a copy would drop ${describeSlots(slots)}: ${manualRecloneHint()}`);
      return;
    }
    log[need.asked ? 'info' : 'warn'](
      { donor, method },
      `${need.reason}: taking a ${method} copy of the data of node ${donor}`,
    );
    try {
      this.#copyIndex = this.#options.donors().find(({ node }) => node === donor)?.committed;
      const bytes = await this.#receive(target, donor, need);
      log.info({ donor, bytes }, `the copy of node ${donor} is complete`);
      this.#status = { ...this.#status!, state: 'complete' };
      complete();
    } catch (error) {
      this.#copyIndex = undefined;
      const problem = (error as Error).message;
      if (!this.#lifecycle.isStopped())
        log.error({ donor, err: error }, `could not copy the data of node ${donor}: ${problem}`);
      this.#status = { ...(this.#status ?? EMPTY_STATUS), state: 'failed', method, donor, problem };
      if (error instanceof IncompatibleDonor) {
        this.#incompatible.add(nameOf({ method, donor }));
        this.#lastIncompatibility = problem;
      } else {
        this.#notBefore = performance.now() + RETRY_DELAY;
        this.#failed.add(donor);
      }
      await target.discard().catch((failure: unknown) => {
        log.error({ err: failure }, `could not remove the incomplete copy: ${target.place}`);
      });
    }
  }

  async #receive(target: CopyTarget, donor: NodeId, need: Need): Promise<number> {
    const request = await target.request();
    const { method } = target;
    let bytes = 0;
    // Fetch the first piece before preparing the target, because the donor may be unable to supply a copy.
    let piece = await this.#options.client.read(donor, bytes, request);
    const receiver = await target.begin(piece.total);
    this.#receiver = receiver;
    try {
      for (;;) {
        bytes += piece.bytes.length;
        this.#status = { state: 'copying', method, donor, bytes, total: Math.max(piece.total, bytes), problem: null };
        const loading = receiver.push(piece.bytes);
        if (method === 'logical' && !piece.end) await this.#options.client.keepAlive(donor, bytes, request, loading);
        else await loading;
        if (piece.end) break;
        piece = await this.#options.client.read(donor, bytes, request);
      }
      this.#status = { ...this.#status, state: 'finishing' };
      await receiver.finish();
      const objection = this.#objection(need);
      if (objection !== undefined) throw new Error(objection);
      await receiver.complete();
      return bytes;
    } catch (error) {
      receiver.abandon();
      throw error;
    } finally {
      this.#receiver = undefined;
    }
  }
}

const nameOf = ({ method, donor }: Choice): string => `${method} ${donor}`;

const EMPTY_STATUS: RecloneStatus = { state: 'failed', method: null, donor: null, bytes: 0, total: 0, problem: null };
