import { describe, expect, it } from 'vitest';
import { orderDatabases } from '../../../../src/config/databases.ts';
import {
  chooseDatabases,
  isCreated,
  newKey,
  type FoundDatabase,
  type FoundDatabases,
} from '../../../../src/replication/databases/known-databases.ts';
import type { Gid } from '../../../../src/runtime/ids.ts';

const CREATED = newKey('shop', 'pgmm:dev:2:1f:3a:zzz' as Gid);

const one = (name: string, more: Partial<FoundDatabase> = {}): FoundDatabase => ({
  name,
  allowed: true,
  template: false,
  key: undefined,
  ...more,
});

/** Keys and names of the databases that belong to the cluster. */
function choose(present: FoundDatabase[], databases: string[], more: Partial<FoundDatabases> = {}): string[] {
  const found = { present, former: new Set<string>(), missing: [], leftOut: [], pendingDrop: [], ...more };
  return chooseDatabases(found, databases).map(({ key, name }) => (key === name ? name : `${key} ${name}`));
}

describe('the databases of the cluster', () => {
  const all = [one('template1', { template: true }), one('app'), one('test_a'), one('postgres'), one('test_b')];

  it('are those that the configuration names, starting with the first database', () => {
    expect(choose(all, ['postgres', 'app'])).toEqual(['postgres', 'app']);
    expect(choose(all, ['postgres', 'test_*'])).toEqual(['postgres', 'test_a', 'test_b']);
    expect(choose(all, ['postgres', '*'])).toEqual(['postgres', 'app', 'test_a', 'test_b']);
    expect(choose(all, ['postgres', 'template1'])).toEqual(['postgres', 'template1']);
  });

  it('are also those that a client has created, under whatever name', () => {
    const created = one('store', { key: CREATED });
    expect(choose([one('postgres'), created], ['postgres'])).toEqual(['postgres', `${CREATED} store`]);
    expect(isCreated(CREATED)).toBe(true);
    // A database that reuses the former name of a renamed database does not belong to the cluster.
    expect(choose([one('postgres'), one('app2', { key: 'app' }), one('app')], ['postgres', 'app'])).toEqual([
      'postgres',
      'app app2',
    ]);
  });

  it('exclude those that a client has dropped, and the leftovers of a copy', () => {
    const former = new Set(['app']);
    expect(choose([one('postgres')], ['postgres', 'app'], { former })).toEqual(['postgres']);
    expect(choose([one('postgres'), one('app')], ['postgres', '*'], { former })).toEqual(['postgres']);
    expect(choose([one('postgres'), one('a_pgmm_old_2026'), one('a_pgmm_copy')], ['postgres', '*'])).toHaveLength(1);
  });

  it('must not have been replaced directly on the server', () => {
    const replaced = [one('postgres'), one('app', { isReplaced: true })];
    expect(() => choose(replaced, ['postgres', 'app'])).toThrow('database "app" was replaced');
    expect(choose(replaced, ['postgres'])).toEqual(['postgres']);
    const created = [one('postgres'), one('app', { isReplaced: true, key: CREATED })];
    expect(choose(created, ['postgres', 'app'], { former: new Set(['app']) })).toEqual(['postgres', `${CREATED} app`]);
  });

  it('must exist on the server, and must not have missed commits', () => {
    expect(() => choose([one('postgres')], ['postgres', 'app'])).toThrow(
      'database "app" exists in the cluster, but not on this server',
    );
    expect(() => choose([one('postgres')], ['postgres'], { missing: [CREATED] })).toThrow('database "shop"');
    expect(() => choose(all, ['postgres', 'app'], { leftOut: ['app'] })).toThrow('database "app" lacks');
    expect(choose(all, ['postgres'], { leftOut: ['app'] })).toEqual(['postgres']);
  });
});

it('the first database must be listed by name, not by a pattern', () => {
  expect(orderDatabases(['*'], 'postgres')).toEqual(['postgres', '*']);
  expect(orderDatabases(['test_*', 'app'], 'postgres')).toEqual(['app', 'test_*']);
  expect(orderDatabases(['test_*'], 'postgres')).toBeUndefined();
});
