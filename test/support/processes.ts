import { descendants, sendSignal } from '../../src/cli/dev/processes.ts';

/** Kills all that a process has started. Servers run in sessions of their own, which a signal to a group misses. */
export function killDescendants(pid: number): void {
  for (const one of descendants(pid)) sendSignal(one, 'SIGKILL');
}
