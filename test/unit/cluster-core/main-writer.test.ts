import { expect, it } from 'vitest';
import { MainWriter } from '../../../src/cluster/core/main-writer.ts';

/** Returns the seconds at which node 1 offers a role that never moves, given each second's commits by node. */
function offers(commits: (second: number) => number[], { followWriter = 5000, isHealthy = true } = {}): string {
  const [node, found] = [{ settings: { self: 1, followWriter }, now: 0 }, [] as string[]];
  const role = { isHeld: () => true, offerTo: (to: number) => found.push(`${to} at ${node.now / 1000}`) };
  const writer = new MainWriter(node as never, { isSuccessor: () => isHealthy }, [role]);
  for (let second = 1; second <= 100; second++) {
    for (const [at, length] of commits(second).entries())
      writer.onCommit({ gid: `pgmm:app:${at + 1}:1:1:1`, members: { length } } as never);
    node.now = 1000 * second;
    writer.tick();
  }
  return found.join(', ');
}

it('doubles its wait after each move that fails', () => {
  expect(offers(() => [5, 90, 5])).toBe('2 at 6, 2 at 16, 2 at 36, 2 at 76');
});

it('follows a node with few writes', () => {
  expect(offers(() => [0, 0, 1])).toMatch(/^3 at 40/);
});

it.each<[string, ...Parameters<typeof offers>]>([
  ['four fifths of the writes', () => [10, 80, 10]],
  ['one burst', (second) => [0, second < 4 ? 1000 : 0]],
  ['writers that take turns', (second) => (second % 8 < 4 ? [0, 100] : [0, 0, 100])],
  ['its own writes', () => [100]],
  ['a slow node', () => [0, 100], { isHealthy: false }],
  ['a setting of 0s', () => [0, 100], { followWriter: 0 }],
])('keeps its role with %s', (_, ...input) => {
  expect(offers(...input)).toBe('');
});
