import type { SimNode } from './node.ts';

/** Milliseconds between two looks at what a stop waits for. */
const LOOK = 3;
/** Ticks of Raft after which the next node is tried. */
const PATIENCE = 8;

/**
 * Stops a proxy on purpose, as cluster/departure.ts does, and calls `gone` when its process has ended by that. It may
 * die before.
 */
export function stopOnPurpose(node: SimNode, gone: (hasLeft: boolean) => void): void {
  const { world, process } = node;
  const { loop, settings, rng } = world;
  const end = (hasLeft: boolean): void => {
    node.crash();
    gone(hasLeft);
  };
  const until = (isSo: () => boolean, limit: number, then: (isSo: boolean) => void): void => {
    const deadline = loop.now + limit;
    const look = (): void => {
      if (isSo() || loop.now > deadline) then(isSo());
      else loop.in(process, LOOK, look);
    };
    look();
  };
  const handOver = ([next, ...others]: readonly (SimNode | undefined)[], hasLeft: boolean): void => {
    if (next === undefined || node.raft.role !== 'leader') return end(hasLeft);
    node.stepRaft({ type: 'transferLeadership', to: next.id });
    const isLed = (): boolean => node.raft.leader !== null && node.raft.leader !== node.id;
    until(isLed, PATIENCE * settings.raftTick, () => handOver(others, hasLeft));
  };
  loop.in(process, 0, () => {
    node.feed({ type: 'leave' });
    const others = rng.shuffle(world.nodes.filter((one) => one !== node));
    until(
      () => node.core.hasLeft,
      settings.heartbeatTimeout,
      (hasLeft) => handOver(others, hasLeft),
    );
  });
}
