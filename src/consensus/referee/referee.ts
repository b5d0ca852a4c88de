import { createHmac, randomUUID } from 'node:crypto';
import type { Message } from '../core/messages.ts';
import {
  nextStep,
  hasRegressed,
  type FoundReferee,
  type RefereeRecord,
  type SetupStep,
} from '../core/referee-setup.ts';
import { leadRequest, repliesTo, requestOf, type DurableEntry, type RefereeRequest } from '../core/referee.ts';
import type { LogPosition } from '../core/log-position.ts';
import { RefereePosition } from '../core/referee-position.ts';
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import { nameOf, RefereeConnection, RefereeRefused, type RefereeServer } from './connection.ts';
import { RefereeRecordFile, EMPTY_RECORD } from './record-file.ts';

/**
 * The referee's availability, as seen from this node.
 *
 * - `connecting`: there is no connection to Redis.
 * - `refused`: the Redis server is unsuitable as a referee.
 * - `waiting`: the referee's state is new, and cannot be used until both nodes have switched to it.
 * - `active`: the referee votes.
 */
export type RefereeState = 'connecting' | 'refused' | 'waiting' | 'active';

export interface RefereeStatus {
  readonly server: string;
  readonly state: RefereeState;
  readonly problem: string | null;
}

export interface RefereeOptions {
  readonly self: NodeId;
  readonly other: NodeId;
  /** `secrets` returns the secret in use, followed by all others that the cluster is known to have had. */
  readonly cluster: { readonly name: string; readonly secrets: () => readonly string[] };
  readonly server: RefereeServer;
  /** The directory of `referee.json`, this node's record of the referee's state. */
  readonly directory: string;
  /** Raft's election timeout in milliseconds. */
  readonly electionTimeout: number;
  /** Returns this node's current term and the position of its last log entry. */
  readonly position: () => LogPosition;
  /** Delivers a message from the referee to this node's Raft core. */
  readonly receive: (message: Message) => void;
  /** Reports how long the referee took to answer. Not called if the request fails or its answer is discarded. */
  readonly answered: (seconds: number) => void;
  readonly log: Logger;
}

interface Active {
  readonly connection: RefereeConnection;
  readonly id: string;
}

/** Milliseconds between two polls of the referee's state. Every VALIDATE_EVERY polls, the server is validated again. */
const POLL_INTERVAL = 1000;
const VALIDATE_EVERY = 10;
const RECONNECT_DELAY = 500;
/** The limit on steps to initialize the referee's state in one poll. Without interference, three are enough. */
const MAX_STEPS = 5;
/** How long the referee ignores candidates after a leader's request, as a fraction of the election timeout. */
const LEADER_STICKINESS = 0.9;
/** The leader relies on the referee once the other node has been silent or lagging for this many election timeouts. */
const PEER_SILENCE = 0.6;

/**
 * This node's client of the referee. It forwards Raft's messages for that voter to Redis, and returns the answers to
 * Raft. No caller blocks on Redis, and Raft treats a missing answer as a lost message. The rules are in
 * `core/referee.ts` and `core/referee-setup.ts`.
 */
export class Referee {
  readonly #options: RefereeOptions;
  readonly #file: RefereeRecordFile;
  readonly #key: string;
  #owner: string;
  #seen: RefereeRecord;
  #active: Active | undefined;
  #status: RefereeStatus;
  readonly #position: RefereePosition;
  /** The latest term in which this node was the leader, and the highest heartbeat round of that term. */
  #leading: { readonly term: number; readonly round: number } | undefined;
  /**
   * Whether this leader has to send the referee its term and log position. Updates that arrive while such a request is
   * in flight (`#busy`) are merged into the next request.
   */
  #due = false;
  #busy = false;
  readonly #lifecycle = new Lifecycle();
  #running: Promise<void> | undefined;

  constructor(options: RefereeOptions) {
    const { cluster, server, directory } = options;
    this.#options = options;
    this.#file = new RefereeRecordFile(directory);
    this.#seen = this.#file.current;
    this.#position = new RefereePosition(PEER_SILENCE * options.electionTimeout);
    this.#key = `pgmm:${cluster.name}:referee`;
    this.#owner = this.#owners()[0];
    this.#status = { server: nameOf(server.url), state: 'connecting', problem: null };
  }

  get status(): RefereeStatus {
    return this.#status;
  }

  /**
   * Starts using the referee. Call this only once this node has its voting right, because the referee trusts the log
   * position that the node reports.
   */
  start(): void {
    this.#running ??= this.#run();
  }

  async stop(): Promise<void> {
    this.#lifecycle.stop();
    await this.#running;
  }

  /** Returns the index of the referee's position, and changes nothing. This may be called before `start`. */
  async readPosition(): Promise<LogIndex> {
    const connection = await RefereeConnection.open(this.#options.server, () => undefined);
    try {
      return (await this.#readState(connection)).lastIndex;
    } finally {
      connection.close('stopped');
    }
  }

  // ---- between Raft and Redis

  /** Forwards a message from this node's Raft core to the referee. */
  send(message: Message): void {
    const now = performance.now();
    const request = requestOf(message, this.#position.at(now));
    if (request === null) return;
    if (request.op !== 'lead') {
      void this.#ask(request);
      return;
    }
    const { term, round } = request;
    this.#leading = { term, round: this.#leading?.term === term ? Math.max(this.#leading.round, round) : round };
    // If the other node keeps up, the two nodes form a majority without the referee. It is then enough to update the
    // referee at each heartbeat.
    if (message.type === 'heartbeat' || !this.#position.peerKeepsUp(now)) this.#scheduleLeadRequest();
  }

  /** Records that this node's log is durable up to `entry`. */
  stored(entry: DurableEntry): void {
    const now = performance.now();
    this.#position.stored(entry, now);
    if (this.#leading?.term === entry.term && !this.#position.peerKeepsUp(now)) this.#scheduleLeadRequest();
  }

  /** Observes a Raft message from the other node, to track whether that node keeps up. */
  onPeerMessage(message: Message): void {
    if (message.type === 'appendAccepted') this.#position.accepted(message.term, message.match, performance.now());
    else if (message.type === 'heartbeatReply') this.#position.replied(performance.now());
  }

  #scheduleLeadRequest(): void {
    this.#due = true;
    if (!this.#busy) void this.#sendLeadRequests();
  }

  async #sendLeadRequests(): Promise<void> {
    this.#busy = true;
    while (this.#due && this.#active !== undefined && this.#leading !== undefined) {
      this.#due = false;
      await this.#ask(leadRequest(this.#leading.term, this.#position.at(performance.now()), this.#leading.round));
    }
    this.#busy = false;
  }

  /**
   * Sends a request and passes the answer to Raft. Never rejects: a failure closes the connection, which wakes `#run`.
   */
  async #ask(request: RefereeRequest): Promise<void> {
    const active = this.#active;
    if (active === undefined) return;
    const { connection, id } = active;
    const { self, electionTimeout, answered, receive } = this.#options;
    const begun = performance.now();
    try {
      const command = {
        op: 'raft',
        id,
        node: self,
        request,
        lease: Math.round(LEADER_STICKINESS * electionTimeout),
      } as const;
      const { verdict, found } = await connection.run(this.#key, this.#owner, command);
      // Ignore the answer if the connection or the referee's state was replaced while the request was in flight.
      if (this.#active !== active) return;
      if (verdict === 'foreign' || verdict === 'moved' || !this.#observe(found)) {
        this.#active = undefined;
        this.#lifecycle.wake();
        return;
      }
      answered((performance.now() - begun) / 1000);
      for (const reply of repliesTo(request, { verdict, term: found.term })) receive(reply);
    } catch (error) {
      connection.close((error as Error).message);
    }
  }

  /**
   * Records the referee's state as found in Redis. Returns false if the state has the same ID as before but a lower
   * term or log position, which means that Redis has lost writes.
   */
  #observe(found: FoundReferee): boolean {
    if (found.id !== this.#seen.id) return true;
    if (hasRegressed(this.#seen, found)) return false;
    this.#seen = found;
    return true;
  }

  // ---- the connection, and the setup of the referee's state

  async #run(): Promise<void> {
    while (!this.#lifecycle.isStopped()) {
      let connection: RefereeConnection | undefined;
      try {
        connection = await RefereeConnection.open(this.#options.server, () => this.#lifecycle.wake());
        await this.#poll(connection);
      } catch (error) {
        const refused = error instanceof RefereeRefused;
        const { message } = error as Error;
        this.#report(refused ? 'refused' : 'connecting', refused ? `${message}. ${error.fix}` : message);
      } finally {
        this.#active = undefined;
        connection?.close('stopped');
      }
      await this.#lifecycle.sleep(RECONNECT_DELAY);
    }
  }

  /** Polls the referee until `stop` is called. Throws when the connection ends. */
  async #poll(connection: RefereeConnection): Promise<void> {
    for (let round = 1; !this.#lifecycle.isStopped(); round++) {
      if (round % VALIDATE_EVERY === 0) await connection.validate(true);
      await this.#runSetup(connection);
      await this.#persistSeen();
      if (connection.endedBecause === undefined) await this.#lifecycle.sleep(POLL_INTERVAL);
      if (connection.endedBecause !== undefined) throw new Error(connection.endedBecause);
    }
  }

  /** Returns an owner token for each secret. It distinguishes this cluster from another cluster of the same name. */
  #owners(): string[] {
    const { cluster, self, other } = this.#options;
    const text = `referee ${cluster.name} ${[self, other].sort((a, b) => a - b).join()}`;
    return cluster.secrets().map((secret) => createHmac('sha256', secret).update(text).digest('hex').slice(0, 32));
  }

  /** Reads the referee's state, which keeps the owner token of the secret under which it was created. */
  async #readState(connection: RefereeConnection): Promise<FoundReferee> {
    const owners = this.#owners();
    for (const owner of new Set([this.#owner, ...owners])) {
      const { verdict, found } = await connection.run(this.#key, owner, { op: 'look' });
      if (verdict === 'foreign') continue;
      this.#owner = found.id === null ? owners[0] : owner;
      return found;
    }
    throw new RefereeRefused(this.#foreign());
  }

  async #runSetup(connection: RefereeConnection): Promise<void> {
    for (let n = 0; n < MAX_STEPS; n++) {
      // The answer to a later request can advance `#seen` during the read, which would then appear to have regressed.
      const seen = this.#seen;
      const found = await this.#readState(connection);
      const step = nextStep(this.#isKeeper, seen, found);
      // Stop using the referee before its state is reinitialized. The new state starts from this node's log position.
      // If answers from the old state still counted, they could commit entries beyond that position.
      if (step !== 'ready') this.#active = undefined;
      if (step === 'ready') {
        this.#observe(found);
        this.#activate(connection, found.id!);
        return;
      }
      if (step === 'wait') {
        this.#report('waiting', `it is new, and votes once node ${this.#options.other} has also contacted it`);
        return;
      }
      await this.#runSetupStep(step, connection, found);
    }
  }

  async #runSetupStep(
    step: Exclude<SetupStep, 'wait' | 'ready'>,
    connection: RefereeConnection,
    found: FoundReferee,
  ): Promise<void> {
    const { log, position } = this.#options;
    const isNew = this.#seen.id === null;
    switch (step) {
      case 'create': {
        if (!isNew)
          log.error(this.#status, 'the referee has lost its state: it votes again once both nodes have initialized it');
        const id = randomUUID();
        await this.#remember({ ...EMPTY_RECORD, id });
        await connection.run(this.#key, this.#owner, { op: 'create', id, replaces: found.id, position: position() });
        return;
      }
      case 'join': {
        const id = found.id!;
        if (!isNew && this.#seen.id !== id) log.error(this.#status, 'the state of the referee has been replaced');
        await this.#remember(EMPTY_RECORD);
        const { verdict } = await connection.run(this.#key, this.#owner, { op: 'join', id, position: position() });
        if (verdict === 'yes') await this.#remember({ ...EMPTY_RECORD, id });
        return;
      }
      case 'discard':
        log.error(this.#status, 'the state of the referee is older than before: an old copy of its data was restored');
        await connection.run(this.#key, this.#owner, { op: 'discard', id: found.id! });
        return;
      case 'seal':
        await connection.run(this.#key, this.#owner, { op: 'seal', id: found.id! });
        return;
    }
  }

  get #isKeeper(): boolean {
    return this.#options.self < this.#options.other;
  }

  async #remember(record: RefereeRecord): Promise<void> {
    this.#seen = record;
    await this.#file.save(record);
  }

  /**
   * Persists the referee's latest term and position, so that a restore of Redis from an old copy is detected even after
   * a proxy restart.
   */
  async #persistSeen(): Promise<void> {
    const { current } = this.#file;
    const { term, lastTerm, lastIndex } = this.#seen;
    if (term === current.term && lastTerm === current.lastTerm && lastIndex === current.lastIndex) return;
    await this.#file.save(this.#seen);
  }

  #activate(connection: RefereeConnection, id: string): void {
    if (this.#active?.connection === connection && this.#active.id === id) return;
    this.#active = { connection, id };
    this.#report('active', null);
  }

  #foreign(): { reason: string; fix: string } {
    return {
      reason: `its key ${this.#key} belongs to another cluster of that name, or one with other nodes or another secret`,
      fix: 'Use another database or another Redis; or, if that cluster is gone, delete the key.',
    };
  }

  #report(state: RefereeState, problem: string | null): void {
    const { state: before, problem: known, server } = this.#status;
    this.#status = { server, state, problem };
    if (before === state && known === problem) return;
    const { log } = this.#options;
    if (state === 'active') log.info({ server }, 'the referee votes');
    else log.warn({ server, state }, `the referee does not vote: ${problem ?? 'no connection'}`);
  }
}
