import { setImmediate as tick } from 'node:timers/promises';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { StreamedTransactions } from '../../../src/replication/decode/streamed-transactions.ts';
import { HeadStart, type OfferingNode } from '../../../src/replication/head-start/head-start.ts';
import { HeadStarts, type HeadStartsOptions } from '../../../src/replication/head-start/head-starts.ts';
import { Offers, type Offer } from '../../../src/replication/head-start/offers.ts';
import { logIndex, type Gid, type NodeId } from '../../../src/runtime/ids.ts';
import { createLogger } from '../../../src/runtime/log.ts';
import { openSpool } from '../../support/spool.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

const NAME = 'open:1' as Gid;
const offerOf = (length: number, dependsOn = 0): Offer => ({
  name: NAME,
  database: 'db',
  length,
  dependsOn: logIndex(dependsOn),
});

function originOf(state: { committed: number; isMember: boolean }): OfferingNode {
  return {
    id: 1 as NodeId,
    changes: { type: 'remote', read: () => new Promise(() => undefined) },
    isMember: () => state.isMember,
    hasCommitted: (index) => index <= state.committed,
  };
}

describe('the offers of an origin', () => {
  const [TOP, SUB] = [100, 101];
  const RECORD = 1000;

  async function setUp(isOfClient = true) {
    const directory = makeTempDir('offers');
    onTestFinished(() => removeTempDir(directory));
    const spool = await openSpool({ directory, inline: 100, memory: 1 << 20 });
    const [offered, withdrawn]: [Offer[], Gid[]] = [[], []];
    const offers = new Offers({
      spool,
      from: 2 * RECORD,
      isOfClient: () => Promise.resolve(isOfClient),
      dispatched: () => logIndex(7),
      offered: (offer) => offered.push(offer),
      withdrawn: (name) => withdrawn.push(name),
    });
    onTestFinished(() => offers.stop());
    const unused = (): never => expect.unreachable();
    const subtransactions = { writersOf: unused, abortedAmong: unused };
    const streams = new StreamedTransactions(offers.store, (name, bytes) => spool.append(name, bytes), subtransactions);
    const message = (type: string, xids: readonly number[], size = 9): Buffer => {
      const bytes = Buffer.alloc(size, type);
      xids.forEach((xid, at) => bytes.writeUInt32BE(xid, 1 + 4 * at));
      return bytes;
    };
    /** Streams a block with records of RECORD bytes. They are TRUNCATEs of no table, which need no RELATION message. */
    async function block(writer: number, records: number): Promise<void> {
      streams.start(message('S', [TOP]), 0);
      const streamed = streams.current!;
      for (let i = 0; i < records; i++) {
        const bytes = message('T', [writer, 0], RECORD);
        streamed.records.add(bytes, streams.unwrap(streamed, bytes, 0), bytes.length);
      }
      streams.stop();
      offers.onBlock(streamed, 'db');
      await tick();
    }
    const abort = (xid: number): unknown => streams.abort(message('A', [TOP, xid]), 0);
    return { offers, offered, withdrawn, block, abort, isTentative: () => offers.isTentative(streams.find(TOP)!) };
  }

  it('keep a margin in a subtransaction, and survive a rollback within it', async () => {
    const { offered, withdrawn, block, abort, isTentative } = await setUp();
    await block(TOP, 1);
    expect(offered).toEqual([]);
    await block(TOP, 2);
    await block(SUB, 2);
    abort(SUB);
    expect(offered).toMatchObject([{ length: 3 * RECORD, dependsOn: 7 }]);
    expect([withdrawn, isTentative()]).toEqual([[], false]);
  });

  it('get a new name and a wider margin after a rollback of offered bytes', async () => {
    const { offers, offered, withdrawn, block, abort, isTentative } = await setUp();
    await block(TOP, 3);
    await block(SUB, 5);
    expect([offered[1].length, isTentative()]).toEqual([6 * RECORD, true]);
    const read = offers.read(offered[1].name, 0, 6 * RECORD);
    abort(SUB);
    await block(SUB + 1, 12);
    await expect(read).rejects.toThrow('rolled back');
    expect(withdrawn).toEqual([offered[1].name]);
    expect(offers.read(offered[1].name, 0, 1)).toBeUndefined();
    expect(offered[2].length).toBe(5 * RECORD);
    expect((await offers.read(offered[2].name, 3 * RECORD, 1 << 20))?.bytes).toHaveLength(2 * RECORD);
  });

  it('are not made for a transaction that no client runs', async () => {
    const { offered, block } = await setUp(false);
    await block(TOP, 3);
    await block(TOP, 3);
    expect(offered).toEqual([]);
  });
});

describe('a head start', () => {
  const hooks = { beforePiece: () => undefined, isReserved: () => false, replayed: vi.fn(), ended: vi.fn() };

  it('advances although each new offer depends on a later commit', () => {
    const state = { committed: 0, isMember: true };
    const headStart = new HeadStart(offerOf(10, 1), originOf(state), hooks);
    const ready = [2, 3, 4].map((index) => {
      headStart.update(offerOf(10 * index, index));
      state.committed += 1;
      return headStart.ready;
    });
    expect(ready).toEqual([0, 10, 10]);
    headStart.update();
    expect(headStart.ready).toBe(30);
  });

  it('does not wait for a piece when it is adopted', async () => {
    const headStart = new HeadStart(offerOf(10), originOf({ committed: 0, isMember: true }), hooks);
    headStart.update();
    headStart.begin();
    const read = headStart.read(0);
    await tick();
    headStart.adopt();
    expect(await read).toBeUndefined();
  });
});

describe('the head starts of a member', () => {
  function setUp() {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] });
    onTestFinished(() => void vi.useRealTimers());
    const state = { committed: 0, isMember: true };
    const ended: string[] = [];
    const runs: { headStart: HeadStart; pid: number }[] = [];
    const beginHeadStart = (headStart: HeadStart): void => {
      headStart.begin();
      runs.push({ headStart, pid: 1 });
    };
    const pool = { beginHeadStart, headStarts: runs, lacksSessions: false };
    const database = { pool, lockQueries: { blockersAmong: () => Promise.resolve([]) } };
    const headStarts = new HeadStarts({
      database: (() => database) as unknown as HeadStartsOptions['database'],
      events: { headStartReplayed: () => undefined, headStartEnded: (outcome) => ended.push(outcome) },
      log: createLogger('silent'),
    });
    const offer = (): void => headStarts.onOffer(offerOf(10), originOf(state));
    offer();
    return { headStarts, state, pool, ended, runs, offer };
  }

  it('last while the offer is repeated, and end after silence', async () => {
    const { ended, offer } = setUp();
    for (let second = 0; second < 10; second++) await vi.advanceTimersByTimeAsync(1000).then(offer);
    expect(ended).toEqual([]);
    await vi.advanceTimersByTimeAsync(6000);
    expect([ended, vi.getTimerCount()]).toEqual([['withdrawn'], 0]);
  });

  it.each<[string, (parts: ReturnType<typeof setUp>) => unknown, string]>([
    ['the link is lost', ({ headStarts }) => headStarts.onLinkDown(1 as NodeId), 'withdrawn'],
    ['a node is excluded', ({ state }) => (state.isMember = false), 'withdrawn'],
    ['replays lack sessions', ({ pool }) => (pool.lacksSessions = true), 'yielded'],
  ])('end when %s', async (_name, cause, outcome) => {
    const parts = setUp();
    cause(parts);
    await vi.advanceTimersByTimeAsync(50);
    expect(parts.ended).toEqual([outcome]);
  });

  it('are not restarted by a repeated offer', () => {
    const { runs, offer } = setUp();
    runs[0].headStart.abandon('yielded', 'a test');
    offer();
    expect(runs).toHaveLength(1);
  });

  it('avoid a table for a while after NOWAIT', async () => {
    const { headStarts, runs, ended } = setUp();
    expect(headStarts.reserve('db', ['queue'])).toBeUndefined();
    runs[0].headStart.use(['other']);
    expect(ended).toEqual([]);
    runs[0].headStart.use(['queue']);
    expect(ended).toEqual(['yielded']);
    await vi.advanceTimersByTimeAsync(10_001);
    expect(runs[0].headStart.hooks.isReserved('queue')).toBe(false);
  });
});
