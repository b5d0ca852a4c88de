import { pino } from 'pino';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { SchemaModel } from '../../../../src/catalog/model/schema-model.ts';
import type { FunctionSafety } from '../../../../src/catalog/safety.ts';
import { KnownSchema, type KnownSchemaOptions } from '../../../../src/replication/databases/known-schema.ts';
import { lsn } from '../../../../src/runtime/ids.ts';
import type { Gid } from '../../../../src/runtime/ids.ts';
import { NOTHING_KNOWN } from '../../../../src/sql/names.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => vi.useRealTimers());

const GID = 'change' as Gid;
const [LOCKED, COMPARED] = [[1], [2]];

/** Creates a KnownSchema on a fake model. */
async function knownSchema() {
  const found = () => Promise.resolve(NOTHING_KNOWN as FunctionSafety);
  const model = {
    relationCount: 0,
    open: found,
    refresh: vi.fn<SchemaModel['refresh']>(found),
    findChanged: vi.fn(() => Promise.resolve(COMPARED)),
    sideEffects: vi.fn(() => Promise.resolve({ unbounded: [], sequences: [] })),
    lockSchema: vi.fn<SchemaModel['lockSchema']>(),
  };
  const lockedRelations = vi.fn<KnownSchemaOptions['lockedRelations']>(() => Promise.resolve(LOCKED));
  const schema = new KnownSchema({
    model,
    lockedRelations,
    received: () => lsn(0n),
    changed: () => undefined,
    rolesChanged: () => undefined,
    isClosed: () => false,
    log: pino({ level: 'silent' }),
  });
  await schema.read();
  // Commits are 300 ms apart on the clock, unless they form a series. No timer runs between them.
  let pauses = 0;
  vi.spyOn(performance, 'now').mockImplementation(() => Date.now() + pauses);
  const commit = (gid = GID, isInSeries = false): Promise<void> => {
    if (!isInSeries) pauses += 300;
    schema.add(gid);
    schema.prepared(gid);
    schema.committing(gid);
    return schema.committed(gid);
  };
  return { schema, model, lockedRelations, commit };
}

it('reads the schema once for all changes made during the previous read', async () => {
  const { model, commit } = await knownSchema();
  let later: Promise<void>[] = [];
  model.refresh.mockImplementationOnce(() => {
    later = Array.from({ length: 300 }, (_, i) => commit(`change ${i}` as Gid));
    return model.open();
  });
  await commit();
  await Promise.all(later);
  expect(model.refresh).toHaveBeenCalledTimes(2);
});

it('reads a series of changes at its end, or when a session asks', async () => {
  const { schema, model, commit } = await knownSchema();
  const state = () => [model.refresh.mock.calls.length, schema.safety.changingSince];
  const series = async () => {
    for (let count = 0; count < 10; count++) await commit(GID, true);
    return state();
  };
  expect(await series()).toEqual([1, 0n]);
  await vi.advanceTimersByTimeAsync(300);
  expect(state()).toEqual([2, undefined]);
  expect(await series()).toEqual([3, 0n]);
  await schema.lockSchema(undefined);
  expect(state()).toEqual([4, undefined]);
  expect(await series()).toEqual([14, undefined]);
});

it('reads a series only at its start and its end on a slow machine too', async () => {
  const { schema, model } = await knownSchema();
  await vi.runAllTimersAsync();
  model.refresh.mockClear();
  for (let count = 0; count < 20; count++) {
    await vi.advanceTimersByTimeAsync(700);
    schema.add(GID);
    await vi.advanceTimersByTimeAsync(200);
    schema.committing(GID);
    await schema.committed(GID);
  }
  // The first change is not known to begin a series, so the full comparison follows it.
  expect(model.refresh).toHaveBeenCalledTimes(2);
  await vi.advanceTimersByTimeAsync(3000);
  expect([schema.safety.changingSince, schema.safety.sideEffects?.sequences]).toEqual([undefined, []]);
});

it('discards side effects that were analyzed while the schema changed, and analyzes them again', async () => {
  const { schema, model } = await knownSchema();
  const { calls } = model.sideEffects.mock;
  model.sideEffects.mockImplementationOnce(() => {
    schema.add(GID);
    schema.committing(GID);
    return Promise.resolve({ unbounded: [], sequences: [] });
  });
  await vi.runAllTimersAsync();
  expect([calls.length, schema.safety.sideEffects, schema.safety.changingSince]).toEqual([1, undefined, 0n]);
  await schema.committed(GID);
  await vi.runAllTimersAsync();
  expect([calls.length, schema.safety.sideEffects?.sequences]).toEqual([2, []]);
});

it('checks only the locked relations, but all of them before it allows the fast path', async () => {
  const { schema, model, commit } = await knownSchema();
  await vi.runAllTimersAsync();
  await commit();
  expect([model.refresh.mock.lastCall, schema.safety]).toEqual([[LOCKED], NOTHING_KNOWN]);
  await vi.runAllTimersAsync();
  expect([model.refresh.mock.lastCall, schema.safety.sideEffects?.sequences]).toEqual([[COMPARED], []]);
});

it('checks all relations if the locks are unknown or may not show the change', async () => {
  const { schema, model, lockedRelations, commit } = await knownSchema();
  lockedRelations.mockResolvedValueOnce(undefined).mockRejectedValueOnce(new Error('injected'));
  await commit();
  await commit();
  schema.addRoleChange(GID);
  await commit();
  await schema.changed();
  expect(model.refresh.mock.calls).toEqual(Array(4).fill([COMPARED]));
});

it('stays stale after a failed refresh, until it has repeated the refresh', async () => {
  const { schema, model, commit } = await knownSchema();
  model.refresh.mockRejectedValueOnce(new Error('injected')).mockRejectedValueOnce(new Error('injected'));
  await expect(commit()).rejects.toThrow('injected');
  expect(schema.safety.changingSince).toBe(0n);
  await vi.runAllTimersAsync();
  expect([model.refresh.mock.lastCall, schema.safety.changingSince]).toEqual([[COMPARED], undefined]);
});

it('repeats a failed refresh and allows the fast path while another database keeps changing roles', async () => {
  const { schema, model, commit } = await knownSchema();
  model.refresh.mockRejectedValueOnce(new Error('injected'));
  await expect(commit()).rejects.toThrow('injected');
  for (let i = 0; i < 20; i++) {
    schema.forgetRoles();
    await vi.advanceTimersByTimeAsync(100);
  }
  expect([schema.safety.changingSince, schema.safety.sideEffects?.sequences]).toEqual([undefined, []]);
});

it('serves scopes and schema changes during the comparison of all relations', async () => {
  const { schema, model, commit } = await knownSchema();
  await schema.lockSchema(undefined);
  model.findChanged.mockReturnValueOnce(new Promise(() => undefined));
  await vi.runAllTimersAsync();
  await commit();
  await schema.lockSchema(undefined);
  expect([model.findChanged.mock.calls.length, schema.safety.changingSince]).toEqual([2, undefined]);
});
