import type { Invitations } from '../admin/invitation.ts';

/** What a proxy or a witness has of the process that it runs in, which outlives it. */
export interface Supervisor {
  /** It must not go on. */
  readonly failed: (error: Error) => void;
  /** It is to stop for this reason, so that another one begins with what is on disk then. */
  readonly over: (reason: string) => void;
  readonly invitations: Invitations;
}
