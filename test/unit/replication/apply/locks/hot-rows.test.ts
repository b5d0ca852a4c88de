import { describe, expect, it } from 'vitest';
import { formatGid } from '../../../../../src/commit/gid.ts';
import type { DatabasesInUse } from '../../../../../src/replication/databases/databases-in-use.ts';
import { HotRows } from '../../../../../src/replication/apply/locks/hot-rows.ts';
import type { Replay } from '../../../../../src/replication/commit/open-requests.ts';
import { Replays, type ReplaysOptions } from '../../../../../src/replication/apply/replays.ts';
import type { Epoch, Gid, NodeId } from '../../../../../src/runtime/ids.ts';
import { waitFor } from '../../../../support/wait-for.ts';
import * as m from '../../messages.ts';

const gid = (node: number, sequence = 1): Gid =>
  formatGid({ cluster: 'c', node: node as NodeId, epoch: 1 as Epoch, sequence, clock: 1 });

const COLUMNS = [{ name: 'a', key: true }, { name: 'b', key: true }, { name: 'n' }];
const WANTED = { quoted: '"public"."t"', shown: 't' };
/** Builds a Relation message. The OID is a parameter because it differs between nodes. */
const table = (id: number, name = 't', identity = 'd'): Buffer => m.relation(id, 'public', name, COLUMNS, identity);
const changes = (...messages: Buffer[]): Buffer => Buffer.concat(messages.map(m.record));
const FIRST = changes(table(1), m.update(1, ['1', '23', 'x']));

function withFirst(): HotRows {
  const hot = new HotRows();
  hot.markHot('app', WANTED, 0);
  expect(hot.add(gid(1), 'app', FIRST, 0)).toEqual([]);
  return hot;
}

describe('two transactions of different nodes', () => {
  it.each([
    ['updates it', m.update(2, ['1', '23', 'y'])],
    ['changes its key', m.update(2, ['4', '5', 'y'], { kind: 'K', row: ['1', '23', null] })],
    ['deletes it', m.remove(2, 'K', ['1', '23', null])],
  ])('conflict on a row if the second %s', (_how, change) => {
    expect(withFirst().add(gid(2), 'app', changes(table(2), change), 1)).toEqual([{ gid: gid(1), table: 't' }]);
  });

  it.each([
    ['another key', 'app', changes(table(2), m.update(2, ['12', '3', 'x']))],
    ['another table', 'app', changes(table(1, 'u'), m.update(1, ['1', '23', 'x']))],
    ['a table without a key', 'app', changes(table(1, 't', 'f'), m.remove(1, 'O', ['1', '23', 'x']))],
    ['another database', 'other', FIRST],
    ['changes that are cut short', 'app', FIRST.subarray(0, -3)],
  ])('do not conflict with %s', (_what, database, data) => {
    const hot = withFirst();
    hot.markHot('other', WANTED, 0);
    hot.markHot('app', { quoted: '"public"."u"', shown: 'u' }, 0);
    expect(hot.add(gid(2), database, data, 1)).toEqual([]);
  });

  it('do not conflict if one is decided, nor do two of the same node', () => {
    const hot = withFirst();
    expect(hot.add(gid(1, 2), 'app', FIRST, 1)).toEqual([]);
    hot.remove(gid(1));
    expect(hot.add(gid(2), 'app', FIRST, 1)).toEqual([{ gid: gid(1, 2), table: 't' }]);
  });

  it('are checked for as long as their table has conflicts', () => {
    const hot = withFirst();
    const found = [9000, 18_000, 30_000].map((now) => hot.add(gid(2), 'app', FIRST, now).length);
    expect(found).toEqual([1, 1, 0]);
  });
});

it('a replay that is known to lose is not begun, once PostgreSQL has shown a conflict on its table', async () => {
  const open = new Map<Gid, Replay>();
  const [begun, ended, logged]: Gid[][] = [[], [], []];
  let isChecked = false;
  const blocked = { holder: { type: 'backend', pid: 2 }, between: [], wanted: WANTED };
  const database = {
    key: 'app',
    pool: {
      apply: (one: Gid) => begun.push(one),
      runningSince: () => new Map([[1, begun[0]]]),
      gidOf: () => undefined,
    },
    lockQueries: {
      blocked: () => Promise.resolve([{ gid: begun[0], blocked }]),
      processKinds: () => Promise.resolve(new Map()),
      progressing: () => Promise.resolve([]),
    },
  };
  const replays = new Replays({
    open,
    conflictCheckAfter: 1,
    headStartOf: () => undefined,
    isUp: () => true,
    generation: () => 1,
    victim: () => undefined,
    databases: {
      get: () => database,
      values: () => [database],
      lost: { need: () => undefined },
    } as unknown as DatabasesInUse,
    log: { warn: (fields: { gid: Gid }) => logged.push(fields.gid) },
    events: {
      blocked: (loser: Gid, { type }: { type: string }) => {
        isChecked = true;
        if (type === 'transaction') open.get(loser)!.isCancelled = true;
      },
      applied: (one: Gid) => ended.push(one),
    },
  } as unknown as ReplaysOptions);
  const replay = async (one: Gid, data = FIRST): Promise<void> => {
    open.set(one, { database: 'app', source: { type: 'inline', data }, since: 0, isCancelled: false });
    replays.begin(one);
    await Promise.resolve();
  };
  await replay(gid(2));
  await waitFor('the look at the first replay', () => isChecked);
  replays.stop();
  replays.ownDecoded(gid(1), 'app', FIRST);
  await replay(gid(2, 2));
  replays.release(gid(1));
  await replay(gid(3));
  expect([begun, ended, logged]).toEqual([[gid(2), gid(3)], [gid(2, 2)], []]);
  // Damaged changes go to their replay, which refuses them.
  await replay(gid(4), changes(table(1), m.update(1, ['1', '23', 'x']).subarray(0, -1)));
  expect([begun.at(-1), logged]).toEqual([gid(4), [gid(4)]]);
});
