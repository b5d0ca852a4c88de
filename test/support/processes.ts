import { descendants, sendSignal } from '../../src/cli/dev/processes.ts';

/**
 * Kills all descendants of a process. A signal to its process group would miss the servers, which run in their own
 * sessions.
 */
export function killDescendants(pid: number): void {
  for (const one of descendants(pid)) sendSignal(one, 'SIGKILL');
}
