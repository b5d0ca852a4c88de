import { describe, expect, it } from 'vitest';
import { load as loadModule } from '../compile.ts';
import type { Mutation } from '../mutations.ts';
import { isCalm, SCENES, type runSeed } from './run.ts';

const SEEDS = Number(process.env['SEEDS'] ?? 12);
const CORE = 'src/features/sequences/core';

async function load(mutation?: Mutation): Promise<typeof runSeed> {
  return (await loadModule<{ runSeed: typeof runSeed }>('test/sim/sequences/run.ts', mutation)).runSeed;
}

describe('turns at sequences', () => {
  it.each(SCENES)('break no rule in the scene %s', async (scene) => {
    const run = await load();
    const outcomes = Array.from({ length: SEEDS }, (_, at) => ({ seed: at + 1, ...run(at + 1, scene) }));
    expect(outcomes.filter(({ broken }) => broken !== undefined)).toEqual([]);
    expect(outcomes.some(({ counts }) => counts.parked > 0)).toBe(!isCalm(scene));
  });

  it.each([
    [
      'a recall ignores running statements',
      'calm',
      /^gapless/,
      'mover.ts',
      'if (at <= now) releasable',
      'if (at) releasable',
    ],
    [
      'a statement without a probe is taken to have left the server alone',
      'calm',
      /^(gapless|commits)/,
      'sequence.ts',
      'if (this.#held === undefined) return;',
      'if (this.#held === undefined || use === undefined) return;',
    ],
    [
      "a probe's position from before a move back is believed",
      'blocked',
      /^commits/,
      'sequence.ts',
      'position === this.#returnedFrom',
      'false',
    ],
    ['a node does not park', 'blocked', /^commits/, 'sequence.ts', 'if (!parks) return', 'if (parks || !parks) return'],
    ['a crossed spot is not doubted', 'bulk', /^unique/, 'sequence.ts', 'if (verdict !== turn.verdict)', 'if (false)'],
    [
      'an unforeseen value commits',
      'bulk',
      /^(unique|order)/,
      'sequence.ts',
      "? position : 'unknown';\n  }",
      '? position : position;\n  }',
    ],
    ['a commit needs no reservation', 'calm', /^reserved/, 'turns.ts', 'return isReserved;', 'return true;'],
    [
      "a failed node's turn is trusted",
      'faults',
      /^(unique|order)/,
      'arbiter.ts',
      'view !== this.#view.id })',
      'false })',
    ],
    [
      'a lost message is not made up for',
      'faults',
      /^progress/,
      'mover.ts',
      'if (now < this.#syncAt) return;',
      'if (now < this.#syncAt || this.#round) return;',
    ],
    ['a former holder stays behind', 'quiet', /^follows/, 'mover.ts', 'this.#followLater([...releasable.keys()]);', ''],
    ['a node parks for a reader', 'reading', /^position/, 'turns.ts', 'need.read.get(oid) !== false', 'true'],
    ['a spot that was read is given up', 'watched', /^read/, 'sequence.ts', 'running?.isRead === true', 'false'],
    ["a reader's commit does not wait", 'watched', /^read/, 'turns.ts', 'commit.hasRead ?', 'false ?'],
    [
      "a reader's server follows the reservation",
      'reading',
      /^position/,
      'mover.ts',
      '(sequence)?.isRead === true',
      '(sequence) === null',
    ],
  ] as const)('are found wrong if %s', async (name, scene, rule, file, from, to) => {
    const run = await load({ name, edits: [[`${CORE}/${file}`, from, to]] });
    let seed = 1;
    while (seed < 100 && !rule.test(run(seed, scene).broken ?? '')) seed += 1;
    expect(run(seed, scene).broken).toMatch(rule);
  });
});
