import { ReceivedOffers } from '../../../src/replication/core/received-offers.ts';
import type { MemberEffect, MemberEvent, Progress } from '../../../src/replication/core/received-offers.ts';
import { logIndex, type Gid, type NodeId } from '../../../src/runtime/ids.ts';
import { check, type Host, type Row } from './world.ts';

const TICK = 20;

/** Asks the origin for rows. The answer is undefined after a refusal or a failure. */
export type Fetch = (
  from: NodeId,
  piece: { readonly name: Gid; readonly offset: number; readonly limit: number },
  answer: (rows: readonly Row[] | undefined) => void,
) => void;

/** An open transaction of an apply session. */
interface Run {
  readonly rows: Row[];
  isFetching: boolean;
}

/** Replays other nodes' offers on a model of the apply sessions, around the real `ReceivedOffers`. */
export class Member {
  readonly core: ReceivedOffers;
  readonly runs = new Map<Progress, Run>();
  readonly #host: Host;
  readonly #fetch: Fetch;

  constructor(host: Host, fetch: Fetch) {
    this.#host = host;
    this.#fetch = fetch;
    this.core = new ReceivedOffers({
      isPeer: (node) => host.peers().includes(node),
      committed: () => logIndex(host.committed),
    });
    this.#tick();
  }

  step(event: MemberEvent): void {
    for (const effect of this.core.step(event, this.#host.loop.now)) this.#perform(effect);
  }

  /** Begins the replay of a prepared transaction, which continues its head start if that is running. */
  replay(gid: Gid, committed: readonly Row[]): void {
    const progress = this.core.find(gid);
    const run = progress && this.runs.get(progress);
    if (progress === undefined) return;
    const { name } = progress.offer;
    if (progress.state !== 'running' || run === undefined)
      return this.step({ type: 'obstacle', name, outcome: 'yielded', reason: 'the replay cannot continue it' });
    this.step({ type: 'adopted', name });
    this.runs.delete(progress);
    check(
      run.rows.every((row, at) => row === committed[at]),
      'bytes: an adopted head start has other rows than the transaction',
    );
    if (run.rows.length > 0) this.#host.counts.adopted += 1;
  }

  #tick(): void {
    const { loop, process, rng } = this.#host;
    this.step({ type: 'tick' });
    for (const { offer } of this.core.running)
      if (rng.chance(0.003)) this.step({ type: 'obstacle', name: offer.name, outcome: 'yielded', reason: 'a waiter' });
    loop.in(process, TICK, () => this.#tick());
  }

  #perform(effect: MemberEffect): void {
    const host = this.#host;
    if (effect.type === 'send') return host.send(effect.to, effect.message);
    const { progress } = effect;
    const { name } = progress.offer;
    switch (effect.type) {
      case 'begin':
        // No session may be free.
        if (host.rng.chance(0.2)) return;
        this.step({ type: 'begun', name });
        this.runs.set(progress, { rows: [], isFetching: false });
        return this.#fetchMore(progress);
      case 'changed':
        return this.#fetchMore(progress);
      case 'roll-back':
        return host.later(15, () => {
          this.runs.delete(progress);
          this.step({ type: 'rolled-back', name });
        });
    }
  }

  #fetchMore(progress: Progress): void {
    const run = this.runs.get(progress);
    if (run === undefined || run.isFetching || progress.state !== 'running' || run.rows.length >= progress.ready)
      return;
    const [{ name }, offset] = [progress.offer, run.rows.length];
    run.isFetching = true;
    this.#fetch(progress.origin, { name, offset, limit: progress.ready - offset }, (rows) => {
      run.isFetching = false;
      if (progress.state !== 'running') return;
      if (rows === undefined) return this.step({ type: 'obstacle', name, outcome: 'failed', reason: 'no changes' });
      check(
        rows.every(({ seen }) => seen <= this.#host.committed),
        'order: a head start precedes a commit that its rows may have seen',
      );
      check(
        progress.offer.maySkipChecks || !rows.some(({ isUnchecked }) => isUnchecked),
        'parents: a head start checks a foreign key that the origin has skipped',
      );
      run.rows.push(...rows);
      this.#fetchMore(progress);
    });
  }
}
