import type { CoordinatorOutcome, CoordinatorSettings } from '../../commit/core/coordinator.ts';
import type { LogState } from '../../commit/core/log-state.ts';
import { hasHolderAmong } from '../../commit/core/client-prepared.ts';
import * as reports from '../../commit/core/reports.ts';
import type { LogCommand } from '../../commit/core/types.ts';
import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';

/** A client's COMMIT PREPARED or ROLLBACK PREPARED. A node has at most one open request for each transaction. */
export interface FinishRequest {
  readonly type: 'finish';
  readonly gid: Gid;
  /** The identifier that the client gave in PREPARE TRANSACTION. */
  readonly name: string;
  readonly commit: boolean;
  /** Whether the client waits until every member has committed (`remote_apply`). */
  readonly everywhere: boolean;
}

/** The result of a `FinishRequest`. The outcome `committed` means success, even for ROLLBACK PREPARED. */
export interface Finished {
  readonly type: 'finished';
  readonly gid: Gid;
  readonly outcome: CoordinatorOutcome;
}

interface FinisherView {
  readonly logState: () => LogState;
  /** Whether this node's PostgreSQL has applied the log entry that ends the transaction. */
  readonly isDone: (gid: Gid, index: LogIndex) => boolean;
  readonly wall: () => number;
  readonly propose: (command: LogCommand) => void;
  readonly emit: (effect: Finished) => void;
}

interface Finishing extends FinishRequest {
  readonly begun: number;
  sent: number;
  /** The index of the requested COMMIT or ROLLBACK entry, once the log has it. */
  index?: LogIndex;
  /** The other nodes that have committed the entry at `index`. */
  readonly committedOn: Set<NodeId>;
}

/**
 * Runs COMMIT PREPARED and ROLLBACK PREPARED for this node's clients, by proposing a COMMIT or ROLLBACK entry. The
 * entry needs neither votes nor an epoch, and the leader appends at most one for each transaction. The proposal is
 * therefore simply repeated until the log has either entry, and rejections are ignored.
 */
export class Finisher {
  readonly #settings: CoordinatorSettings;
  readonly #view: FinisherView;
  readonly #requests = new Map<Gid, Finishing>();

  constructor(settings: CoordinatorSettings, view: FinisherView) {
    this.#settings = settings;
    this.#view = view;
  }

  begin(request: FinishRequest, now: number): void {
    const { gid, name, commit } = request;
    if (this.#requests.has(gid)) throw new Error(`${gid} is already being finished`);
    const logState = this.#view.logState();
    const clientPrepared = logState.clientPrepared.get(gid);
    if (clientPrepared === undefined) return this.#answer(gid, { type: 'aborted', error: reports.notPrepared(name) });
    if (commit && !hasHolderAmong(clientPrepared, logState.members))
      return this.#answer(gid, { type: 'aborted', error: reports.holdersAway(name, clientPrepared.holders) });
    const finishing: Finishing = { ...request, begun: now, sent: now, committedOn: new Set() };
    this.#requests.set(gid, finishing);
    this.#propose(finishing);
  }

  #propose({ gid, commit, everywhere }: Finishing): void {
    const { logState, wall, propose } = this.#view;
    const database = logState().clientPrepared.get(gid)?.database;
    if (database === undefined) return;
    const finishedBy = this.#settings.self;
    if (!commit) return propose({ type: 'rollback', gid, finishedBy });
    const dependsOn = logState().index;
    propose({ type: 'commit', gid, database, time: wall(), dependsOn, notify: everywhere, finishedBy });
  }

  onEnd(index: LogIndex, { type, gid, finishedBy }: Extract<LogCommand, { type: 'commit' | 'rollback' }>): void {
    const request = this.#requests.get(gid);
    if (request === undefined) return;
    if (finishedBy === this.#settings.self && request.commit === (type === 'commit')) request.index = index;
    else this.#answer(gid, { type: 'aborted', error: reports.notPrepared(request.name) });
  }

  onCommittedElsewhere(node: NodeId, committed: LogIndex): void {
    for (const { index = Infinity, committedOn } of this.#requests.values())
      if (committed >= index) committedOn.add(node);
  }

  /** Answers each client whose log entry has taken effect on this node, and under `remote_apply` on all members. */
  answerFinished(): void {
    if (this.#requests.size === 0) return;
    const others = [...this.#view.logState().members.keys()].filter((node) => node !== this.#settings.self);
    for (const { gid, index, everywhere, committedOn } of this.#requests.values()) {
      if (index === undefined || !this.#view.isDone(gid, index)) continue;
      if (!everywhere || others.every((node) => committedOn.has(node))) this.#answer(gid, { type: 'committed', index });
    }
  }

  leaderChanged(): void {
    for (const request of this.#requests.values()) this.#propose(request);
  }

  tick(now: number): void {
    for (const request of this.#requests.values()) {
      if (now - request.begun >= this.#settings.decisionTimeout) {
        this.#answer(request.gid, { type: 'unknown', error: reports.endUnknown(request.name, request.gid) });
      } else if (now - request.sent >= this.#settings.resendAfter) {
        request.sent = now;
        this.#propose(request);
      }
    }
  }

  #answer(gid: Gid, outcome: CoordinatorOutcome): void {
    this.#requests.delete(gid);
    this.#view.emit({ type: 'finished', gid, outcome });
  }
}
