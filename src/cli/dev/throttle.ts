import { descendants, sendSignal, type ProcessRef } from './processes.ts';

/** The milliseconds in which a throttled process is suspended and resumed once. */
const PERIOD = 300;

/** Lets a process and its descendants run only for a share of the time, by SIGSTOP and SIGCONT. */
export class Throttle {
  readonly #root: ProcessRef;
  readonly #share: number;
  #suspended: readonly ProcessRef[] = [];
  #timer: NodeJS.Timeout | undefined;

  constructor(root: ProcessRef, percent: number) {
    this.#root = root;
    this.#share = percent / 100;
    this.#suspend();
  }

  end(): void {
    clearTimeout(this.#timer);
    for (const member of this.#suspended) sendSignal(member, 'SIGCONT');
    this.#suspended = [];
  }

  #suspend(known: readonly ProcessRef[] = []): void {
    if (!sendSignal(this.#root, 'SIGSTOP')) return;
    // The known processes come first, because the search for new ones can take longer than their share.
    const stop = (members: readonly ProcessRef[]): ProcessRef[] => members.filter((one) => sendSignal(one, 'SIGSTOP'));
    const old = stop(known);
    const family = [
      ...old,
      ...stop(descendants(this.#root.pid).filter(({ pid }) => !old.some((one) => one.pid === pid))),
    ];
    this.#suspended = [...family, this.#root];
    const resume = (): void => {
      this.end();
      this.#timer = setTimeout(() => this.#suspend(family), PERIOD * this.#share);
    };
    this.#timer = setTimeout(resume, PERIOD * (1 - this.#share));
  }
}
