import { Gauge, type Registry } from 'prom-client';

export interface FollowerFigures {
  readonly id: number;
  readonly ready: boolean;
  readonly lagMs: number | null;
}

/** The gauges that exist only for followers. */
export class FollowerMetrics {
  readonly #ready: Gauge<'node'>;
  readonly #lag: Gauge<'node'>;

  constructor(registry: Registry) {
    const gauge = (name: string, help: string): Gauge<'node'> =>
      new Gauge({ name: `pgmm_follower_${name}`, help, labelNames: ['node'], registers: [registry] });
    this.#ready = gauge('ready', '1 if a follower is reachable and ready for readers, as this node sees it.');
    this.#lag = gauge('lag_seconds', 'Time for which a follower has lacked a commit; absent while that is unknown.');
  }

  set(followers: readonly FollowerFigures[]): void {
    this.#ready.reset();
    this.#lag.reset();
    for (const { id: node, ready, lagMs } of followers) {
      this.#ready.set({ node }, Number(ready));
      if (lagMs !== null) this.#lag.set({ node }, lagMs / 1000);
    }
  }
}
