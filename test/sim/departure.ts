import type { SimNode } from './node.ts';

/** Milliseconds between two checks of a condition that the stop waits for. */
const POLL_INTERVAL = 3;
/** The number of Raft ticks after which the leadership is offered to the next node. */
const PATIENCE = 8;

/**
 * Stops a proxy gracefully, as cluster/departure.ts does, and then calls `onStopped`. If the proxy crashes first,
 * `onStopped` is not called.
 */
export function stopOnPurpose(node: SimNode, onStopped: (hasLeft: boolean) => void): void {
  const { world, process } = node;
  const { loop, settings, rng } = world;
  const end = (hasLeft: boolean): void => {
    node.crash();
    onStopped(hasLeft);
  };
  const until = (isSo: () => boolean, limit: number, then: (isSo: boolean) => void): void => {
    const deadline = loop.now + limit;
    const poll = (): void => {
      if (isSo() || loop.now > deadline) then(isSo());
      else loop.in(process, POLL_INTERVAL, poll);
    };
    poll();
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
