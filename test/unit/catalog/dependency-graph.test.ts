import { expect, it } from 'vitest';
import { DependencyGraph } from '../../../src/catalog/model/dependency-graph.ts';

it('finds the users of an object, also in a cycle, and not what the object uses', async () => {
  const graph = new DependencyGraph<string>();
  for (const [user, used] of ['ab', 'ba', 'bc', 'cd', 'ed']) graph.add(user, used);
  expect([...(await graph.reaching(['c']))]).toEqual(['c', 'b', 'a']);
});

it('gives each object of a long chain the nearest label', async () => {
  const graph = new DependencyGraph<number>();
  for (let used = 0; used < 100_000; used++) graph.add(used + 1, used);
  const found = await graph.spread(new Map([0, 50_000].map((start) => [start, `from ${start}`])));
  expect([found.size, found.get(49_999), found.get(100_000)]).toEqual([100_001, 'from 0', 'from 50000']);
});
