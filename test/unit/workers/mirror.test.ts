import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { hashName } from '../../../src/sql/hash-name.ts';
import { TableFilter } from '../../../src/sql/table-filter.ts';
import type { ToCore } from '../../../src/workers/calls.ts';
import { toMachineTime } from '../../../src/workers/machine-clock.ts';
import { Mirror } from '../../../src/workers/remote/mirror.ts';
import { Stamp } from '../../../src/workers/stamp.ts';

function connect(): { stamp: Stamp; mirror: Mirror } {
  const directory = mkdtempSync(join(tmpdir(), 'stamp-'));
  const stamp = Stamp.create(directory);
  onTestFinished(() => {
    stamp.close();
    rmSync(directory, { recursive: true });
  });
  const core = { callSync: () => ({ state: {}, settings: { number: 1 }, clock: 0 }) } as unknown as ToCore;
  return { stamp, mirror: new Mirror(core, new Stamp(stamp.descriptor)) };
}

it('does not rely on a proof that has ended by the wall clock alone', () => {
  const { stamp, mirror } = connect();
  const until = toMachineTime(performance.now() + 3_600_000);
  stamp.setProof(until, Date.now() + 3_600_000);
  expect(mirror.provenUntil).toBeGreaterThan(performance.now());
  stamp.setProof(until, Date.now() - 1);
  mirror.invalidate();
  expect(mirror.provenUntil).toBe(-Infinity);
});

it('knows the tables in flight after the next input', () => {
  const { stamp, mirror } = connect();
  const [tables, names] = [new TableFilter(), Array.from({ length: 200 }, (_, i) => hashName(`table_${i}`))];
  const found = (): number[] => names.filter((name) => mirror.tablesInFlight.mayHaveAny([name]));
  expect([mirror.hasCommitsInFlight, found()]).toEqual([false, []]);
  for (const changed of [names.slice(0, 5), undefined]) {
    tables.add(changed);
    stamp.setCommitsInFlight(true, tables);
    mirror.invalidate();
    expect([mirror.hasCommitsInFlight, found()]).toEqual([true, changed ?? names]);
  }
});
