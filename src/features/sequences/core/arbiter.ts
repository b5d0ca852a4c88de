import type { NodeId } from '../../../runtime/ids.ts';
import {
  TURN_TIMES,
  type FromArbiter,
  type ToArbiter,
  type TurnEnvelope,
  type TurnRecord,
  type View,
} from './types.ts';

type Want = Extract<ToArbiter, { type: 'want' }> & { readonly node: NodeId };

/**
 * Grants the turns at the sequences of one database, during one view. It keeps nothing that the members cannot report
 * again, so a lost message and a new arbiter have the same remedy: a new round.
 */
export class TurnArbiter {
  readonly #view: View;
  readonly #send: (to: NodeId, message: TurnEnvelope<FromArbiter>) => void;
  #round = 0;
  #begunAt = -Infinity;
  #remindAt = Infinity;
  /** The members that have not reported in this round. Any of them may have any turn, so nothing is granted. */
  #silent = new Set<NodeId>();
  readonly #holders = new Map<string, NodeId>();
  /** The turns without a holder. */
  readonly #released = new Map<string, TurnRecord>();
  readonly #recalled = new Set<string>();
  /** The keys whose holders could not release them, each with the time of the next recall. */
  readonly #locked = new Map<string, number>();
  #queue: Want[] = [];

  constructor(view: View, send: (to: NodeId, message: TurnEnvelope<FromArbiter>) => void) {
    this.#view = view;
    this.#send = send;
  }

  /** When `tick` must be called next. */
  get wakeAt(): number {
    return this.#silent.size > 0 ? this.#remindAt : Math.min(...this.#locked.values());
  }

  onMessage(from: NodeId, { view, round, body }: TurnEnvelope<ToArbiter>, now: number): void {
    if (view !== this.#view.id) return;
    if (body.type === 'sync') {
      if (this.#silent.size === 0 && now - this.#begunAt >= TURN_TIMES.resend / 2) this.#beginRound(now);
    } else if (round !== this.#round) return;
    else if (body.type === 'report') this.#onReport(from, body);
    else if (this.#silent.has(from)) return;
    else if (body.type === 'release') this.#onRelease(from, body, now);
    else if (!this.#queue.some(({ node, id }) => node === from && id === body.id))
      this.#queue.push({ ...body, node: from });
    this.tick(now);
  }

  tick(now: number): void {
    if (this.#silent.size === 0) return this.#decide(now);
    if (now < this.#remindAt) return;
    this.#remindAt = now + 2 * TURN_TIMES.retry;
    for (const node of this.#silent) this.#tell(node, { type: 'reset' });
  }

  #beginRound(now: number): void {
    this.#round += 1;
    this.#begunAt = this.#remindAt = now;
    this.#silent = new Set(this.#view.members.keys());
    for (const known of [this.#holders, this.#released, this.#recalled, this.#locked]) known.clear();
    this.#queue = [];
  }

  #onReport(from: NodeId, { held, released }: Extract<ToArbiter, { type: 'report' }>): void {
    if (!this.#silent.delete(from)) return;
    for (const key of held) this.#assign(key, from);
    for (const record of released) {
      const { key, serial, view } = record;
      if (this.#holders.has(key) || (this.#released.get(key)?.serial ?? -1) >= serial) continue;
      this.#released.set(key, { ...record, isUncertain: view !== this.#view.id });
    }
  }

  #onRelease(from: NodeId, { records, locked, obsolete }: Extract<ToArbiter, { type: 'release' }>, now: number): void {
    const free = (key: string): boolean => this.#holders.get(key) === from && this.#holders.delete(key);
    for (const record of records) if (free(record.key)) this.#released.set(record.key, record);
    for (const key of obsolete) if (!free(key)) this.#released.delete(key);
    for (const key of [...records.map((record) => record.key), ...locked, ...obsolete]) this.#recalled.delete(key);
    for (const key of locked) this.#locked.set(key, now + TURN_TIMES.retry);
  }

  #assign(key: string, node: NodeId): void {
    this.#holders.set(key, node);
    this.#released.delete(key);
  }

  /**
   * Grants each request whole, and after the earlier requests that share a key with it, so no two nodes wait for each
   * other. A request for a locked key delays no other, because that may come from the transaction that has the lock.
   */
  #decide(now: number): void {
    for (const [key, until] of this.#locked) if (until <= now) this.#locked.delete(key);
    const awaited = new Set<string>();
    this.#queue = this.#queue.filter((want) => {
      const asked = want.isAll
        ? [...new Set([...want.keys, ...this.#holders.keys(), ...this.#released.keys()])]
        : want.keys;
      const isElsewhere = (key: string): boolean => (this.#holders.get(key) ?? want.node) !== want.node;
      const skipped = asked.filter((key) => this.#locked.has(key) && isElsewhere(key));
      if (skipped.length > 0 && !want.isAll) return true;
      const keys = skipped.length === 0 ? asked : asked.filter((key) => !skipped.includes(key));
      const isBehind = keys.some((key) => awaited.has(key));
      if (!isBehind && !keys.some(isElsewhere)) {
        this.#grant(want, keys, skipped);
        return false;
      }
      if (!isBehind) this.#recall(keys.filter(isElsewhere));
      for (const key of keys) awaited.add(key);
      return true;
    });
  }

  #grant({ node, id }: Want, keys: readonly string[], skipped: readonly string[]): void {
    const records = keys
      .filter((key) => !this.#holders.has(key))
      .map((key) => this.#released.get(key) ?? { key, serial: 0, view: this.#view.id, isUncertain: true });
    for (const { key } of records) this.#assign(key, node);
    // No earlier request needs these turns any longer.
    const kept = keys.filter((key) => this.#recalled.delete(key));
    this.#tell(node, { type: 'grant', id, records, kept, skipped });
  }

  #recall(wanted: readonly string[]): void {
    const keys = wanted.filter((key) => !this.#recalled.has(key));
    for (const key of keys) this.#recalled.add(key);
    for (const node of this.#view.members.keys()) {
      const held = keys.filter((key) => this.#holders.get(key) === node);
      if (held.length > 0) this.#tell(node, { type: 'recall', keys: held });
    }
  }

  #tell(to: NodeId, body: FromArbiter): void {
    this.#send(to, { view: this.#view.id, round: this.#round, body });
  }
}
