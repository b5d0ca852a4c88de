import type { NodeId } from '../../runtime/ids.ts';
import type { PeerMessage } from '../messages.ts';
import type { LocalLog } from './local-log.ts';
import type { NodeEffect, NodeSettings } from './types.ts';

/** The state that all parts of a node's core share: settings, log, and the clocks and effects of the current step. */
export class NodeContext {
  readonly settings: NodeSettings;
  readonly log: LocalLog;
  #now = 0;
  #wall = 0;
  #instant = 0;
  #idle = 0;
  #effects: NodeEffect[] = [];

  constructor(settings: NodeSettings, log: LocalLog) {
    this.settings = settings;
    this.log = log;
  }

  /** The `heartbeat.timeout` by which this node relies on its proofs and locks. No leader waits for less. */
  get shorterTimeout(): number {
    return this.settings.file?.shorterTimeout ?? this.settings.heartbeatTimeout;
  }

  /** The number of nodes that must be able to replay each commit, including the followers. */
  get dataNodes(): number {
    return this.settings.nodes.length + (this.settings.followers?.length ?? 0);
  }

  /** The monotonic clock at the last tick. */
  get now(): number {
    return this.#now;
  }

  /** The wall clock at the last tick. Its only use is to timestamp log entries. */
  get wall(): number {
    return this.#wall;
  }

  /** The monotonic clock at the current event. */
  get instant(): number {
    return this.#instant;
  }

  /** A clock that runs only while the process has no work. */
  get idle(): number {
    return this.#idle;
  }

  /** Returns the array that collects the effects of this step. */
  beginStep(instant: number, idle: number): readonly NodeEffect[] {
    this.#instant = instant;
    this.#idle = idle;
    return (this.#effects = []);
  }

  onTick(now: number, wall: number): void {
    this.#now = now;
    this.#wall = wall;
  }

  emit(effect: NodeEffect): void {
    this.#effects.push(effect);
  }

  send(to: NodeId, message: PeerMessage): void {
    this.emit({ type: 'send', to, message });
  }
}
