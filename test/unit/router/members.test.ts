import { describe, expect, it } from 'vitest';
import { Members, type Policy } from '../../../src/router/core/members.ts';
import type { RoutingStatus } from '../../../src/wire/router-messages.ts';

const FIRST_FOLLOWER = 8;

const follower = (lag: number, isReady = true) => ({ isReady: false, isWritable: false, following: { isReady, lag } });

/** A router whose only seed is an alias of node 1. */
function start(policy: Policy, isReadOnly = false) {
  let rank = 0;
  const members = new Members({
    seeds: [{ host: 'alias', port: 1 }],
    policy,
    isReadOnly,
    nodeTimeout: 1000,
    random: () => rank++,
  });
  const nodes = new Map<number, Partial<RoutingStatus> | 'silent'>([1, 2, 3].map((id) => [id, {}]));
  const run = (ticks: number) => {
    const listed = [...nodes].map(([id, one]) => ({ id, isMember: one !== 'silent', client: { host: 'n', port: id } }));
    for (; ticks > 0; ticks--) {
      for (const endpoint of members.endpoints.values()) {
        const node = endpoint.address.port;
        const own = nodes.get(node);
        if (typeof own !== 'object') continue;
        const status = {
          cluster: 'c',
          node,
          isReady: true,
          isWritable: true,
          holdsLease: false,
          nodes: listed.filter(({ id }) => id < FIRST_FOLLOWER),
          followers: listed.filter(({ id }) => id >= FIRST_FOLLOWER),
          ...own,
        };
        Object.assign(endpoint, { status, problem: undefined, silence: 0 });
      }
      members.tick();
    }
    return members.choose().map(({ name }) => name);
  };
  run(2);
  return { members, nodes, run, node: (id: number) => members.endpoints.get(`n:${id}`)! };
}

it('finds added nodes and forgets removed ones', () => {
  const { members, nodes, run } = start('one');
  nodes.set(4, {}).delete(2);
  expect(run(6)).toEqual(['n:1', 'n:3', 'n:4']);
  expect(members.endpoints.has('n:2')).toBe(false);
});

it('leaves a node that is not ready, and does not return to it', () => {
  const { members, nodes, run, node } = start('one');
  nodes.set(1, { isReady: false });
  expect([run(1)[0], members.surplusOf(node(1)), members.surplusOf(node(2))]).toEqual(['n:2', Infinity, 0]);
  nodes.set(1, {});
  expect(run(1)[0]).toBe('n:2');
});

it('abandons a silent node only after the timeout', () => {
  const { members, nodes, run, node } = start('one');
  nodes.set(1, 'silent');
  expect([run(2)[0], members.isExcluded(node(1))]).toEqual(['n:1', false]);
  expect([run(2)[0], members.isExcluded(node(1))]).toEqual(['n:2', true]);
});

it('follows a writer only after it has kept the lease for a while', () => {
  const { nodes, run } = start('writer');
  nodes.set(3, { holdsLease: true });
  expect([run(4)[0], run(6)[0]]).toEqual(['n:1', 'n:3']);
});

it('spreads sessions until the nodes differ by at most one', () => {
  const { members, run, node } = start('spread');
  [node(1).sessions, node(2).sessions, node(3).sessions] = [5, 4, 3];
  expect([run(1)[0], ...[1, 2, 3].map((id) => members.surplusOf(node(id)))]).toEqual(['n:3', 1, 0, 0]);
});

it('neither finds a follower nor uses a member that has become one', () => {
  const { members, nodes, run, node } = start('one');
  nodes.set(8, follower(0)).set(1, follower(0));
  expect(run(3)).toEqual(['n:2', 'n:3']);
  expect([members.endpoints.has('n:8'), node(1).isUsable, members.surplusOf(node(1))]).toEqual([
    false,
    false,
    Infinity,
  ]);
});

describe.each(['one', 'spread'] as const)('with --read-only and the policy %s', (policy) => {
  function withFollowers() {
    const started = start(policy, true);
    started.nodes.set(8, follower(0)).set(9, follower(0));
    started.run(3);
    return started;
  }

  it('prefers followers, and uses the members only while none is ready', () => {
    const { members, nodes, run, node } = withFollowers();
    [node(8).sessions, node(9).sessions] = [5, 5];
    expect([run(1).slice(0, 2), members.surplusOf(node(8))]).toEqual([['n:8', 'n:9'], 0]);
    nodes.set(8, follower(0, false)).set(9, 'silent');
    expect([run(5), members.surplusOf(node(8))]).toEqual([['n:1', 'n:2', 'n:3'], Infinity]);
    nodes.set(9, follower(0));
    expect([run(1)[0], members.surplusOf(node(1))]).toEqual(['n:9', Infinity]);
  });

  it('moves a session to a follower that is behind only as a last resort, and leaves its sessions there', () => {
    const { members, nodes, run, node } = withFollowers();
    nodes.set(8, follower(5000)).set(9, follower(0, false));
    expect(run(1)[0]).toBe('n:8');
    expect(members.chooseAfter(node(9)).map(({ name }) => name)).toEqual(['n:1', 'n:2', 'n:3', 'n:8']);
    expect([1, 8].map((id) => members.surplusOf(node(id)))).toEqual([0, 0]);
  });

  it('offers a session on a ready member only followers, so that it does not alternate between members', () => {
    const { members, node } = withFollowers();
    node(3).sessions = 1;
    expect(members.betterThan(node(3)).map(({ name }) => name)).toEqual(['n:8', 'n:9']);
  });

  it('counts no follower as excluded, and believes no follower that a member is', () => {
    const { members, nodes, run, node } = withFollowers();
    nodes.set(8, follower(0, false)).set(9, { ...follower(0), nodes: [] });
    nodes.set(1, { isReady: false, isWritable: false });
    run(1);
    expect([1, 8].map((id) => members.isExcluded(node(id)))).toEqual([false, false]);
  });
});
