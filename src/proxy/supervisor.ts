import type { Invitations } from '../features/join/invitation.ts';
import type { NodesFile } from '../features/join/nodes-service.ts';
import type { Restartable } from '../features/restart/service.ts';

/**
 * The interface through which a Proxy or Witness calls the code that started it. That code can replace the instance
 * with a new one in the same process.
 */
export interface Supervisor {
  /** Reports a fatal error, after which the proxy or witness must not continue. */
  readonly failed: (error: Error) => void;
  /** Asks the process to stop this instance, and to start a new instance from the state on disk. */
  readonly restart: (reason: string) => void;
  readonly invitations: Invitations;
  readonly nodesFile: NodesFile;
  readonly program: Restartable;
}
