import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pino } from 'pino';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Maintenance, MAINTENANCE_FILE } from '../../../src/proxy/operations/maintenance.ts';
import { nodeId } from '../../../src/runtime/ids.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

const drain = vi.fn();
let dataDir: string;
let maintenance: Maintenance;

beforeEach(() => {
  vi.useFakeTimers();
  drain.mockClear();
  dataDir = makeTempDir('maintenance');
  const config = { node: nodeId(1), nodes: [], dataDir };
  maintenance = new Maintenance({ config, listener: () => ({ drain }), log: pino({ level: 'silent' }) });
  writeFileSync(join(dataDir, MAINTENANCE_FILE), '');
  maintenance.poll();
});
afterEach(() => {
  vi.useRealTimers();
  removeTempDir(dataDir);
});

it('refuses new clients at once, and ends sessions a second later', () => {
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
