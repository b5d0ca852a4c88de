export type Role = 'follower' | 'leader';

/** A replicated database with one node that is about to get a fault. */
export interface System {
  /** The ports that clients try in turn. The victim's is included only if no other node accepts writes. */
  readonly ports: readonly number[];
  readonly victim: {
    /** Present if the node has clients of its own, beside those of `ports`. */
    readonly port?: number;
    /** The directory below which the node keeps all of its files. */
    readonly directory: string;
    readonly postmaster: number;
    /** The node's processes, apart from their descendants. */
    readonly processes: readonly number[];
  };
  /** Present if the traffic between the nodes passes through relays. */
  readonly network?: {
    readonly delay: (milliseconds: number) => Promise<unknown>;
    readonly heal: () => Promise<unknown>;
    /** Cuts the link between the victim and a follower. */
    readonly cutLink: () => Promise<unknown>;
  };
  stop(): Promise<void>;
}
