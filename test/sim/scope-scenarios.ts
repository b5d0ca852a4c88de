import type { SimNode } from './node.ts';
import { Violation } from './trace.ts';
import type { World } from './world.ts';

/**
 * The conditions that the simulation runs to, in order. Meanwhile, lease-clients.ts checks that no two transactions
 * lock the same row.
 */
type Steps = Iterable<readonly [what: string, isSo: () => boolean]>;
type Scenario = (world: World, one: SimNode, other: SimNode) => Steps;

function* holding(node: SimNode, key: string, isVague = false): Steps {
  node.leases.runLong([key], Infinity, isVague);
  yield [`a transaction has row ${key}`, () => node.leases.holds(key)];
}

function* outlastingThePatience({ loop, settings }: World): Steps {
  const end = loop.now + 4 * settings.lease.patience;
  yield ['time passes', () => loop.now >= end];
}

function* unrelatedRows({ counts }: World, one: SimNode, other: SimNode): Steps {
  const lists = counts.get('list-locks');
  yield* holding(one, 'a');
  yield* holding(other, 'b');
  if (counts.get('list-locks') !== lists) throw new Violation('scopes', 'a transaction has waited for another row');
  for (const node of [one, other]) node.leases.endAll();
}

function* manyWaiters(world: World, one: SimNode): Steps {
  yield* holding(one, 'a');
  for (const node of world.nodes) if (node !== one) node.leases.runLong(['a'], 30);
  yield* outlastingThePatience(world);
  one.leases.endAll();
}

function* newKeys(_world: World, one: SimNode, other: SimNode): Steps {
  one.leases.runLong(['new a', 'new b']);
  other.leases.runLong(['new b', 'new a']);
  yield ['a deadlock over new keys ends', () => !one.leases.busy || !other.leases.busy];
}

/** An INSERT must learn of a deleted row even after stand-ins have replaced its scope, but not of a locked row. */
function* removedKeys(one: SimNode, other: SimNode): Steps {
  for (const key of ['deleted a', 'locked a']) {
    yield* holding(one, key);
    const answer = other.leases.askAboutRemoval(key);
    yield ['a check for removals is answered', () => answer() !== undefined];
    if (answer() !== (key === 'deleted a')) throw new Violation('scopes', `the check of row "${key}" is wrong`);
    one.leases.endAll();
  }
}

function* failedStandIn(world: World, one: SimNode, other: SimNode): Steps {
  other.leases.canStandIn = false;
  yield* manyWaiters(world, one);
  other.leases.canStandIn = true;
}

/** Two transactions get the scope of the whole table in turn. The first then needs the row that the second locked. */
function* wideScopes(world: World, one: SimNode, other: SimNode): Steps {
  one.leases.runLong(['a', 'b'], undefined, true);
  yield ['the first has its row', () => one.leases.holds('a')];
  yield* holding(other, 'b', true);
  yield* outlastingThePatience(world);
  other.leases.endAll();
}

function* newArbiter(world: World, one: SimNode): Steps {
  yield* holding(one, 'new a');
  for (const node of world.nodes) if (node !== one) node.leases.runLong(['new a'], 5);
  for (let moves = 0; moves < 2; moves++) {
    const term = one.core.logState.leaseHolder?.term;
    for (const node of world.nodes) node.feed({ type: 'lease-yield' });
    yield ['the lease moves', () => world.nodes.every(({ core }) => core.logState.leaseHolder?.term !== term)];
  }
  one.leases.endAll();
}

/** Statements with the scope of the whole table wait for one row, without delaying the writer of another row. */
function* steppingBack(world: World, one: SimNode): Steps {
  const waiters = world.nodes.filter((node) => node !== one);
  yield* holding(one, 'a');
  // On every second seed, the first waiter cannot step back, so that the others pass it.
  if (world.seed % 2 === 0) {
    waiters.shift()!.leases.runLong(['a'], 30, true);
    yield ['a statement is blocked', () => world.nodes.some(({ leases }) => leases.isBlocked)];
  }
  for (const { leases } of waiters) leases.runSteppingBack('a');
  yield* outlastingThePatience(world);
  if (world.seed % 2 === 1) yield* holding(one, 'b');
  yield ['the waiters step back', () => waiters.every(({ leases }) => leases.steppedBack > 0)];
  yield* outlastingThePatience(world);
  if (waiters.some(({ leases }) => leases.steppedBack > 1 || leases.isBlocked))
    throw new Violation('scopes', 'a statement has run again before the end of its blocker');
  one.leases.endAll();
  yield ['the waiters end', () => world.nodes.every((node) => !node.leases.busy)];
}

/** A statement that has stepped back runs again as soon as a blocker on its own node releases the row. */
function* releasedRow(world: World, one: SimNode, other: SimNode): Steps {
  const { ended, steppedBack } = one.leases;
  yield* holding(one, 'a');
  yield* outlastingThePatience(world);
  one.leases.runSteppingBack('a');
  yield ['a statement is blocked', () => one.leases.isBlocked];
  other.leases.runLong(['b'], 30);
  yield ['the waiter steps back', () => one.leases.steppedBack > steppedBack && !other.leases.busy];
  one.leases.rollBackToSavepoint('a');
  yield ['the waiter gets the released row', () => one.leases.ended > ended];
  one.leases.endAll();
}

const SCENARIOS: readonly Scenario[] = [unrelatedRows, manyWaiters, newKeys, failedStandIn, wideScopes, newArbiter];

/** Runs the scenario that the seed selects, after the faults have ended. */
export function* scopeScenario(world: World, one: SimNode, other: SimNode): Steps {
  yield* SCENARIOS[world.seed % SCENARIOS.length](world, one, other);
  yield ['the transactions with scopes end', () => world.nodes.every((node) => !node.leases.busy)];
  yield* steppingBack(world, one);
  if (world.seed % 4 === 1) yield* releasedRow(world, one, other);
  yield* removedKeys(one, other);
}
