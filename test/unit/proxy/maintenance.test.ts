import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pino } from 'pino';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { Maintenance, MAINTENANCE_FILE } from '../../../src/proxy/operations/maintenance.ts';
import { nodeId } from '../../../src/runtime/ids.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

const log = pino({ level: 'silent' });
const drain = vi.fn();
let dataDir: string;
let maintenance: Maintenance;

beforeEach(() => {
  vi.useFakeTimers();
  drain.mockClear();
  dataDir = makeTempDir('maintenance');
  const config = { node: nodeId(1), nodes: [], dataDir, session: { drainDelay: 0, drainTimeout: 1000 } };
  maintenance = new Maintenance({
    config,
    listener: () => ({ drain, sessions: 1 }),
    keepOut: () => undefined,
    canMoveClients: () => true,
    log,
  });
  writeFileSync(join(dataDir, MAINTENANCE_FILE), '');
  maintenance.poll();
  vi.advanceTimersByTime(0);
});
afterEach(() => {
  vi.useRealTimers();
  removeTempDir(dataDir);
});

it('with the shortest times, refuses new clients at once, and ends sessions a second later', () => {
  expect(maintenance.refusal?.sqlstate).toBe('57P03');
  vi.advanceTimersByTime(999);
  maintenance.poll();
  expect(drain).not.toHaveBeenCalled();
  vi.advanceTimersByTime(1);
  expect(drain.mock.calls).toMatchObject([[{ sqlstate: '57P01' }]]);
});

it('ends no session where the maintenance is over within that second', () => {
  vi.advanceTimersByTime(999);
  rmSync(join(dataDir, MAINTENANCE_FILE));
  maintenance.poll();
  vi.runAllTimers();
  expect([maintenance.refusal, drain.mock.calls]).toEqual([undefined, []]);
});

describe('with the default times', () => {
  const node = { drain, sessions: 0, canMoveClients: true, hasStopped: false };

  function create(): Maintenance {
    const config = { node: nodeId(1), nodes: [], dataDir, session: { drainDelay: 5000, drainTimeout: 60_000 } };
    return new Maintenance({
      config,
      listener: () => node,
      keepOut: () => undefined,
      canMoveClients: () => node.canMoveClients,
      log,
    });
  }

  function setMaintenance(isOn: boolean): void {
    if (isOn) writeFileSync(join(dataDir, MAINTENANCE_FILE), '');
    else rmSync(join(dataDir, MAINTENANCE_FILE));
    maintenance.poll();
  }

  const shutDown = (): void => void maintenance.drainForShutdown().then(() => (node.hasStopped = true));

  async function hasStoppedAfter(milliseconds: number): Promise<boolean> {
    vi.advanceTimersByTime(milliseconds);
    maintenance.poll();
    await vi.advanceTimersByTimeAsync(0);
    return node.hasStopped;
  }

  beforeEach(() => {
    setMaintenance(false);
    Object.assign(node, { sessions: 1, canMoveClients: true, hasStopped: false });
    maintenance = create();
  });

  it('fails health checks first, then refuses clients, and ends sessions last', () => {
    setMaintenance(true);
    expect(maintenance.reason).toBeDefined();
    expect([maintenance.drain, maintenance.refusal]).toEqual([{ phase: 'announcing', secondsLeft: 5 }, undefined]);
    vi.advanceTimersByTime(64_000);
    expect([maintenance.drain, maintenance.refusal?.sqlstate]).toEqual([{ phase: 'waiting', secondsLeft: 1 }, '57P03']);
    expect(drain).not.toHaveBeenCalled();
    vi.advanceTimersByTime(1000);
    expect(drain).toHaveBeenCalledOnce();
  });

  it('accepts no client after a restart in maintenance, and stops at once', async () => {
    setMaintenance(true);
    maintenance = create();
    expect(maintenance.refusal?.sqlstate).toBe('57P03');
    shutDown();
    expect(await hasStoppedAfter(0)).toBe(true);
  });

  it('delays a shutdown for load balancers even without clients', async () => {
    node.sessions = 0;
    shutDown();
    expect([await hasStoppedAfter(4999), await hasStoppedAfter(1)]).toEqual([false, true]);
  });

  it('continues the drain of maintenance at a shutdown, even if maintenance ends', async () => {
    setMaintenance(true);
    vi.advanceTimersByTime(60_000);
    shutDown();
    setMaintenance(false);
    expect([await hasStoppedAfter(4999), await hasStoppedAfter(1)]).toEqual([false, true]);
  });

  it.each([{ sessions: 0 }, { canMoveClients: false }])('stops early with %o', async (change) => {
    shutDown();
    expect(await hasStoppedAfter(10_000)).toBe(false);
    Object.assign(node, change);
    expect(await hasStoppedAfter(0)).toBe(true);
  });
});
