import { describe, expect, it } from 'vitest';
import { load } from '../compile.ts';
import { SCENES, type runSeed, type Scene } from './run.ts';

const SEEDS = Number(process.env['SEEDS'] ?? 4);
const RUN = 'test/sim/head-starts/run.ts';
const [SENT, RECEIVED] = ['sent', 'received'].map((side) => `src/replication/core/${side}-offers.ts`);

type Run = { runSeed: typeof runSeed };

/** The fault, its scene, the rule that it breaks, and the edit of the source. */
const FAULTS: readonly (readonly [string, Scene, RegExp, string, string, string])[] = [
  ['a reply does not wait for confirmations', 'calm', /^unnoticed/, SENT, 'one.backend === backend))', 'false))'],
  ['rows are offered after their rollback', 'calm', /^unnoticed/, SENT, 'if (isAlive) {', 'if (true) {'],
  ['a check omits the offer that is being verified', 'calm', /^unnoticed/, SENT, '[sent, verifying]', '[sent]'],
  ['a member confirms before its rollback', 'calm', /^unnoticed/, RECEIVED, 'if (!this.#entries.has(name)) ', ''],
  ['only sessions report rollbacks', 'calm', /^unnoticed/, SENT, 'length > kept', 'false'],
  ['a replay adopts any named offer', 'calm', /^bytes/, RECEIVED, 'offer.gid === gid', 'offer.gid !== undefined'],
  ['a member does not wait for commits', 'calm', /^order/, RECEIVED, 'committed >= offer.dependsOn', 'true'],
  [
    'a lost withdrawal is not repeated',
    'losses',
    /^progress/,
    SENT,
    'else this.#effects',
    'else if (false) this.#effects',
  ],
  ['an offer hides skipped checks', 'calm', /^parents/, SENT, 'dependsOn, maySkipChecks }', 'dependsOn }'],
  ['a withdrawal does not expire', 'partitions', /^progress/, SENT, 'this.#now >= expiresAt || ', ''],
  ['an offer does not expire', 'kills', /^leftover/, RECEIVED, 'now - entry.heardAt > OFFER_LIFETIME', 'false'],
];

describe('head starts', () => {
  it.each(SCENES)('break no rule in the scene %s', async (scene) => {
    const { runSeed } = await load<Run>(RUN);
    const outcomes = Array.from({ length: SEEDS }, (_, at) => ({ seed: at + 1, ...runSeed(at + 1, scene) }));
    expect(outcomes.filter(({ broken }) => broken !== undefined)).toEqual([]);
    expect(outcomes.every(({ counts }) => counts.adopted > 0 && counts.delayed > 0)).toBe(true);
  });

  it.each(FAULTS)('are found wrong if %s', async (name, scene, rule, ...edit) => {
    const { runSeed } = await load<Run>(RUN, { name, edits: [edit] });
    let seed = 1;
    while (seed < 30 && !rule.test(runSeed(seed, scene).broken ?? '')) seed += 1;
    expect(runSeed(seed, scene).broken).toMatch(rule);
  });
});
