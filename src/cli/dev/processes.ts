import { execFileSync } from 'node:child_process';
import { readFileSync, readdirSync } from 'node:fs';
import { errorCode } from './dev-error.ts';

/** Identifies a process by its ID and start time, because the ID alone may be reused by a later process. */
export interface ProcessRef {
  readonly pid: number;
  readonly started: string;
}

interface ProcessInfo extends ProcessRef {
  readonly parent: number;
  /** The state letter as in ps(1): T is stopped, and Z is a zombie. */
  readonly state: string;
}

/** Looks up the process that has this ID. Returns undefined if there is none, or if it is a zombie. */
export function processInfo(pid: number): ProcessInfo | undefined {
  const info = process.platform === 'linux' ? fromProc(pid) : fromPs(['-p', String(pid)])[0];
  return info === undefined || info.state === 'Z' ? undefined : info;
}

export function isAlive(ref: ProcessRef): boolean {
  return processInfo(ref.pid)?.started === ref.started;
}

/** Whether the process is suspended, as by SIGSTOP. Returns undefined if it has exited. */
export function isStopped(ref: ProcessRef): boolean | undefined {
  const info = processInfo(ref.pid);
  return info?.started === ref.started ? info.state === 'T' : undefined;
}

/** Returns all descendants of process `pid`, with parents before their children. */
export function descendants(pid: number): ProcessRef[] {
  const all = everyProcess().filter((info) => info.state !== 'Z');
  const found: ProcessInfo[] = [];
  let parents = new Set([pid]);
  while (parents.size > 0) {
    const children = all.filter((info) => parents.has(info.parent));
    found.push(...children);
    parents = new Set(children.map((info) => info.pid));
  }
  return found.map(({ pid: number, started }) => ({ pid: number, started }));
}

/** Sends a signal to a process. Returns false if the process has already exited. */
export function sendSignal(ref: ProcessRef, signal: NodeJS.Signals): boolean {
  if (!isAlive(ref)) return false;
  try {
    return process.kill(ref.pid, signal);
  } catch (error) {
    if (errorCode(error) === 'ESRCH') return false;
    throw error;
  }
}

/** Returns a process's arguments joined by spaces, or '' if it has exited or cannot be inspected. */
export function commandLine(pid: number): string {
  try {
    if (process.platform === 'linux') return readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ').trim();
    return execFileSync('ps', ['-o', 'command=', '-p', String(pid)], { encoding: 'utf8' }).trim();
  } catch {
    return '';
  }
}

function everyProcess(): ProcessInfo[] {
  if (process.platform !== 'linux') return fromPs(['-ax']);
  return readdirSync('/proc')
    .filter((name) => /^\d+$/.test(name))
    .map((name) => fromProc(Number(name)))
    .filter((info) => info !== undefined);
}

/** Parses /proc/PID/stat: `pid (name) state ppid … starttime …`. The name can itself contain parentheses. */
function fromProc(pid: number): ProcessInfo | undefined {
  let stat: string;
  try {
    stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
  } catch {
    return undefined;
  }
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return { pid, state: fields[0], parent: Number(fields[1]), started: fields[19] };
}

function fromPs(which: readonly string[]): ProcessInfo[] {
  let text: string;
  try {
    text = execFileSync('ps', [...which, '-o', 'pid=,ppid=,stat=,lstart='], { encoding: 'utf8' });
  } catch {
    return []; // ps exits with an error if no process matches.
  }
  return text
    .split('\n')
    .map((line) => /^\s*(\d+)\s+(\d+)\s+(\S)\S*\s+(.+?)\s*$/.exec(line))
    .filter((match) => match !== null)
    .map(([, pid, parent, state, started]) => ({ pid: Number(pid), parent: Number(parent), state, started }));
}
