import { describe, expect, it } from 'vitest';
import { CatchUpProblems } from '../../../src/cluster/catch-up/catch-up-problems.ts';
import { nodeId } from '../../../src/runtime/ids.ts';

const NOBODY = new Set<never>();
const TWO = new Set([nodeId(2)]);
const BOTH = new Set([nodeId(2), nodeId(3)]);

describe('the record of catch-up problems', () => {
  function setUp() {
    const clock = { now: 10 };
    const changes: boolean[] = [];
    const troubles = new CatchUpProblems(
      () => clock.now,
      (isHopeless) => changes.push(isHopeless),
    );
    return { clock, changes, troubles };
  }

  it('reports each problem once', () => {
    const { troubles, changes } = setUp();
    expect(troubles.failed('a', 'nobody is there', NOBODY)).toBe(true);
    expect(troubles.failed('a', 'nobody is there', NOBODY)).toBe(false);
    expect(troubles.problem).toBe('nobody is there');
    expect(troubles.failed('a', 'it is gone', TWO)).toBe(true);
    troubles.resolved('a');
    expect(troubles.problem).toBeUndefined();
    expect(changes).toEqual([true, false]);
  });

  it("dates lost history from the first donor's report, even while another database makes progress", () => {
    const { clock, troubles, changes } = setUp();
    troubles.failed('a', 'it is gone', TWO);
    for (clock.now = 20; clock.now < 50; clock.now += 10) {
      troubles.resolved('b');
      troubles.failed('a', 'it is gone', BOTH);
    }
    // A failure to reach the donors does not clear the record of lost history.
    troubles.failed('a', 'nobody is there', NOBODY);
    expect(troubles.lostHistory).toEqual({ gone: BOTH, since: 10 });
    troubles.failed('b', 'it is gone', TWO);
    troubles.resolved('a');
    expect(troubles.lostHistory).toEqual({ gone: TWO, since: 50 });
    expect(changes).toEqual([true]);
    troubles.clear();
    expect(troubles.lostHistory).toBeUndefined();
    expect(changes).toEqual([true, false]);
  });
});
