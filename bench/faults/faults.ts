import { writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { descendants, processInfo, sendSignal } from '../../src/cli/dev/processes.ts';
import { Throttle } from '../../src/cli/dev/throttle.ts';
import { DEBIAN_BIN } from '../../test/support/programs.ts';
import { queryOnce } from '../../test/support/query-once.ts';
import { slowDisk, type SlowDisk } from '../../test/support/slow-disk.ts';
import { Interrupts } from '../interrupts.ts';
import { BEFORE, plotFaults, tableOf, type FaultResult } from './results.ts';
import type { Role, System } from './system.ts';
import { SYSTEMS, type SystemName } from './systems.ts';
import { Writers, type Write } from './writers.ts';

interface Fault {
  readonly title: string;
  /** Only the cluster has relays. */
  readonly needsRelays?: boolean;
  readonly roles?: readonly Role[];
  /** The seconds after which the fault ends. By default, it lasts for the whole measurement. */
  readonly length?: number;
  /** Registers in `undo` what ends the fault. */
  readonly begin: (system: System, disk: SlowDisk, undo: (() => unknown)[]) => unknown;
}

const flushes =
  (milliseconds: number): Fault['begin'] =>
  ({ victim }, disk, undo) => {
    disk.set(milliseconds, victim.directory);
    undo.push(() => disk.set(0));
  };

function suspend(pids: readonly number[], undo: (() => unknown)[]): void {
  for (const member of pids.flatMap((pid) => [processInfo(pid)!, ...descendants(pid)])) {
    sendSignal(member, 'SIGSTOP');
    undo.push(() => sendSignal(member, 'SIGCONT'));
  }
}

const stall = (length: number): Fault => ({
  title: `The node stalls for ${length} s`,
  length,
  begin: ({ victim }, _, undo) => suspend(victim.processes, undo),
});

export const FAULTS = {
  'stall-500': stall(0.5),
  'stall-1500': stall(1.5),
  'stall-3000': stall(3),
  'flush-200': { title: 'Flushes take 200 ms', begin: flushes(200) },
  'flush-1000': { title: 'Flushes take 1 s', begin: flushes(1000) },
  processor: {
    title: 'The node runs 3% of the time',
    begin: ({ victim }, _, undo) => {
      for (const throttle of victim.processes.map((pid) => new Throttle(processInfo(pid)!, 3)))
        undo.push(() => throttle.end());
    },
  },
  frozen: { title: 'PostgreSQL is frozen', begin: ({ victim }, _, undo) => suspend([victim.postmaster], undo) },
  silent: { title: 'The node is silent', begin: ({ victim }, _, undo) => suspend(victim.processes, undo) },
  delay: { title: 'Delay of 50 ms each way', needsRelays: true, begin: ({ network }) => network?.delay(50) },
  link: {
    title: 'No link to the other follower',
    needsRelays: true,
    roles: ['follower'],
    begin: ({ network }) => network?.cutLink(),
  },
} satisfies Record<string, Fault>;

export interface FaultsOptions {
  readonly systems: readonly SystemName[];
  readonly faults: readonly (keyof typeof FAULTS)[];
  readonly seconds: number;
  readonly excludeEarly?: boolean;
  readonly plot?: string;
  readonly json?: string;
}

const WARM_UP_SECONDS = 5;
/** A fault is prolonged up to this time until enough writes have succeeded, so that a failover is included. */
const MOST_SECONDS = 50;
const ENOUGH_WRITES = 20;

/** Waits until the affected node has been committing for two seconds. */
async function observeReturn(own: Writers, others: Writers, endedAt: number): Promise<Partial<FaultResult>> {
  const backAt = (): number => own.commits.find(({ at, duration }) => at - duration > endedAt)?.at ?? Infinity;
  while (performance.now() < Math.min(backAt() + 2000, endedAt + MOST_SECONDS * 1000)) await sleep(250);
  const later = others.commits.filter(({ at, duration }) => at - duration > endedAt);
  return {
    victim: { errors: own.errors.length, backAfter: (backAt() - endedAt) / 1000 },
    duringReturn: Math.max(...later.map(({ duration }) => duration)) / 1000,
  };
}

async function observe(
  system: System,
  fault: Fault,
  disk: SlowDisk,
  seconds: number,
): Promise<Omit<FaultResult, 'system' | 'title'>> {
  const create = (port: number): Promise<unknown> =>
    queryOnce({ host: '127.0.0.1', port, user: 'postgres' }, Writers.SCHEMA);
  await Promise.any(system.ports.map(create));
  const writers = new Writers(system.ports);
  const own = system.victim.port === undefined ? undefined : new Writers([system.victim.port], 1);
  const undo: (() => unknown)[] = [];
  const endFault = async (): Promise<number> => {
    for (const step of undo.splice(0)) step();
    if (fault.needsRelays === true) await system.network?.heal();
    return performance.now();
  };
  try {
    await sleep((WARM_UP_SECONDS + BEFORE) * 1000);
    await fault.begin(system, disk, undo);
    const [begun, before] = [performance.now(), writers.commits.length];
    const since = (at = performance.now()): number => (at - begun) / 1000;
    const endedAt = fault.length === undefined ? undefined : await sleep(fault.length * 1000).then(endFault);
    while (since() < (writers.commits.length - before < ENOUGH_WRITES ? MOST_SECONDS : seconds)) await sleep(250);
    const writes = writers.commits.map(({ at, duration }): Write => [since(at), duration]);
    const measured = { seconds: since(), writes: writes.filter(([second]) => second >= -BEFORE) };
    const returned = own && (await observeReturn(own, writers, endedAt ?? (await endFault())));
    for (const message of new Set([...writers.errors, ...(own?.errors ?? [])])) console.log(`  error: ${message}`);
    return { ...measured, ...returned, errors: writers.errors.length };
  } finally {
    await endFault();
    await Promise.all([writers.stop(), own?.stop()]);
  }
}

/** `npm run bench -- faults`: what clients see while one node of three is slow. Each run gets new servers. */
export async function faults(options: FaultsOptions): Promise<void> {
  const runs = options.faults.flatMap((name) => {
    const fault: Fault = FAULTS[name];
    const systems = options.systems.filter((system) => system === 'pgmm' || fault.needsRelays !== true);
    const roles: readonly Role[] = fault.roles ?? ['follower', 'leader'];
    return roles.flatMap((role) => systems.map((system) => ({ fault, role, system })));
  });
  const disk = await slowDisk(0, DEBIAN_BIN);
  const interrupts = new Interrupts();
  const results: FaultResult[] = [];
  try {
    for (const { fault, role, system } of runs) {
      interrupts.check();
      const running = await SYSTEMS[system](disk, role, options.excludeEarly);
      const observed = await observe(running, fault, disk, options.seconds).finally(() => running.stop());
      results.push({ system, title: `${fault.title}: ${role}`, ...observed });
      console.log(`  ${tableOf(results).split('\n').at(-1)}`);
      if (options.json !== undefined) writeFileSync(options.json, JSON.stringify(results));
    }
  } finally {
    interrupts.end();
    disk.remove();
  }
  console.log(tableOf(results));
  if (options.plot !== undefined) writeFileSync(options.plot, plotFaults(results));
}
