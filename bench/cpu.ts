import { readFileSync, readdirSync } from 'node:fs';

/** The unit of the times in /proc (USER_HZ), which is the same on every Linux that Node.js supports. */
const TICKS_PER_SECOND = 100;

interface Times {
  readonly parent: number;
  readonly own: number;
  /** The processor seconds of children that have exited and were reaped. */
  readonly ended: number;
}

/** Parses /proc/PID/stat: `pid (name) state ppid …`. The name may contain any character, including parentheses. */
export function parseStat(stat: string): Times {
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  const seconds = (from: number): number => (Number(fields[from]) + Number(fields[from + 1])) / TICKS_PER_SECOND;
  return { parent: Number(fields[1]), own: seconds(11), ended: seconds(13) };
}

/** The processor time that every process of the machine has used so far. */
export class CpuSnapshot {
  readonly #processes: ReadonlyMap<number, Times>;

  constructor(processes: ReadonlyMap<number, Times>) {
    this.#processes = processes;
  }

  /** The processor seconds of a process's main thread. */
  static mainThread(pid: number): number {
    return process.platform === 'linux' ? parseStat(readFileSync(`/proc/${pid}/task/${pid}/stat`, 'utf8')).own : NaN;
  }

  /** Returns undefined on a system without /proc. */
  static take(): CpuSnapshot | undefined {
    if (process.platform !== 'linux') return undefined;
    const processes = new Map<number, Times>();
    for (const name of readdirSync('/proc')) {
      if (!/^\d+$/.test(name)) continue;
      try {
        processes.set(Number(name), parseStat(readFileSync(`/proc/${name}/stat`, 'utf8')));
      } catch {
        // The process has exited meanwhile, and its time is counted for its parent.
      }
    }
    return new CpuSnapshot(processes);
  }

  /** Returns `roots` and all their descendants. */
  members(roots: readonly number[]): ReadonlySet<number> {
    const members = new Set(roots);
    for (let grown = true; grown;) {
      grown = false;
      for (const [pid, { parent }] of this.#processes) {
        if (!members.has(parent) || members.has(pid)) continue;
        members.add(pid);
        grown = true;
      }
    }
    return members;
  }

  /** The processor seconds of `roots` and all their descendants, including those that have exited. */
  family(roots: readonly number[]): number {
    let seconds = 0;
    for (const pid of this.members(roots)) {
      const times = this.#processes.get(pid);
      if (times !== undefined) seconds += times.own + times.ended;
    }
    return seconds;
  }

  /** The processor seconds of the current process's exited children. */
  endedChildren(): number {
    return this.#processes.get(process.pid)?.ended ?? 0;
  }
}
