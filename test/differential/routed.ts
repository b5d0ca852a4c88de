// Sends the programs through a router, whose sessions move or lose their node at random points.
import { crc32 } from 'node:zlib';
import { Prng } from '../../src/consensus/core/random.ts';
import type { Repetition } from '../../src/router/core/plan.ts';
import { addressOf, startRouter } from '../support/router/router.ts';
import { Tap } from '../support/router/tap.ts';
import type { RunningCluster } from '../support/running-cluster.ts';
import { waitFor } from '../support/wait-for.ts';
import { describeProgram, SESSIONS, type Program } from './program.ts';
import type { Disturbance, Target } from './target.ts';

/** The errors that docs/how-to/router.md allows after the loss of a node. */
const DOCUMENTED = [
  /^40001 could not serialize access because the connection to a node was lost/,
  /^57P01 terminating connection because its node is unavailable/,
  /^08007 the connection to a node was lost/,
  /^55000 (?:currval|lastval) .*not yet defined/,
];

/** A program is disturbed before one of this many requests. */
const REQUESTS_PER_FAULT = 8;
/** A cut hits one of this many next messages. */
const CUT_RANGE = 12;

export interface RoutedTarget extends Target {
  /** Returns the numbers of moves by result, in the order of the metric. */
  moves(): Promise<number[]>;
  stop(): Promise<void>;
}

export async function throughRouter(
  cluster: RunningCluster,
  direct: Target,
  repeats: Repetition,
): Promise<RoutedTarget> {
  const taps = SESSIONS.map((node) => new Tap(addressOf(cluster, node).port));
  const seeds = await Promise.all(taps.map((tap) => tap.listen()));
  const router = await startRouter(cluster, { seeds, repeats });

  async function restore(): Promise<void> {
    await Promise.all(taps.map((tap) => tap.restore()));
    await router.hasNodes(taps.length);
  }

  async function drain(tap: Tap): Promise<void> {
    tap.isDraining = true;
    const before = tap.statuses;
    await waitFor('the router has acted on the status', () => tap.statuses > before + 2);
  }

  function disturbanceOf(program: Program): Disturbance {
    const random = new Prng(crc32(describeProgram(program).join()));
    return {
      async beforeRequest() {
        if (random.below(REQUESTS_PER_FAULT) > 0) return;
        await restore();
        const [busiest] = taps.toSorted((a, b) => b.sessions - a.sessions);
        let left = random.below(CUT_RANGE);
        const kind = random.below(4);
        if (kind === 0) await drain(busiest);
        else if (kind === 1) busiest.lose();
        else busiest.cut = () => left-- === 0;
      },
      end: restore,
    };
  }

  return {
    ...direct,
    uri: (session) => Object.assign(new URL(direct.uri(session)), { port: String(router.port) }).href,
    faults: { listener: direct.uri(2), disturbanceOf, explains: (error) => DOCUMENTED.some((one) => one.test(error)) },
    moves: () => router.metrics('moves_total'),
    async stop() {
      await router.stop();
      for (const tap of taps) tap.close();
    },
  };
}
