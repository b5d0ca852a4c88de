import * as z from 'zod';

/** The service through which `pgmm restart` uses a node (docs/internals/restart.md). */
export const RESTART_SERVICE = 'restart';

export const PART = z.enum(['postgres', 'proxy']);
export type Part = z.infer<typeof PART>;

export const NODE_STATE = z.object({
  isLeader: z.boolean(),
  /** The parts that have not restarted since the last plan named them. */
  due: z.array(PART),
  /** Why the node cannot do its work. Maintenance and a drain do not count. */
  problems: z.array(z.string()),
  /** Why the cluster has no quorum without this node; null if it has one. */
  shortfall: z.string().nullable(),
  /** What the drain waits for; null if there is none, or it is complete. */
  awaited: z.string().nullable(),
  /** Why the last restart of PostgreSQL has failed. */
  failure: z.string().nullable(),
  /** The milliseconds that load balancers need to notice the node. */
  noticeDelay: z.number(),
});
export type NodeState = z.infer<typeof NODE_STATE>;
