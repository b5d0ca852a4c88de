import { expect, it } from 'vitest';
import type { Claim } from '../../../src/cluster/core/lease/claim.ts';
import { conflictOf, verdictOn } from '../../../src/cluster/core/lease/verdict.ts';
import type { Scope } from '../../../src/sql/core/scopes.ts';

const TABLE: Scope = { table: 't', mode: 'update', equalities: [], isExact: false };
const ROW: readonly Scope[] = [{ ...TABLE, equalities: [['k', ['2']]], isExact: true }];

it.each([
  [false, 50, 'wait'],
  [true, 50, 'step-back'],
  [false, 900, 'step-back'],
])('does not pass a long-blocked statement (requester can step back: %s, after %i ms)', (canStepBack, age, verdict) => {
  const now = 60_000;
  const claim = { held: ROW, running: ROW, blockedIn: ROW, standIns: 'none' } as Claim;
  const holder = { claim, times: { began: 0, asked: 0, active: 0 }, changedAt: 0 };
  expect(
    verdictOn(conflictOf([TABLE], claim, now - age)!, holder, {
      now,
      slice: 40,
      patience: 1000,
      holders: 1,
      isUrgent: false,
      isCycle: false,
      isBlocked: true,
      requester: { canStepBack },
    }),
  ).toBe(verdict);
});
