import { setImmediate as tick } from 'node:timers/promises';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { EarlySummary, type SpoolSummary } from '../../../src/replication/audit/spool-summary.ts';
import { StreamedTransactions } from '../../../src/replication/decode/streamed-transactions.ts';
import type { HeadStartMessage, Offer } from '../../../src/replication/core/offer.ts';
import { ReceivedOffers } from '../../../src/replication/core/received-offers.ts';
import type { HeadStart } from '../../../src/replication/head-start/head-start.ts';
import { HeadStarts, type HeadStartsOptions } from '../../../src/replication/head-start/head-starts.ts';
import { Offers } from '../../../src/replication/head-start/offers.ts';
import { logIndex, type Gid, type NodeId } from '../../../src/runtime/ids.ts';
import { createLogger } from '../../../src/runtime/log.ts';
import { openSpool } from '../../support/spool.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { Impatience } from '../../../src/session/features/lease/impatience.ts';
import { POSSIBLE_WRITE } from '../../../src/sql/kinds.ts';

const NAME = 'open:1' as Gid;
const offerOf = (length: number, dependsOn = 0): Offer => ({
  name: NAME,
  maySkipChecks: false,
  database: 'db',
  length,
  dependsOn: logIndex(dependsOn),
});

const PEER = 2 as NodeId;

describe('the offers of an origin', () => {
  const [TOP, SUB] = [100, 101];
  const RECORD = 1000;
  const BACKEND = 55;

  async function setUp(isOfClient = true) {
    const directory = makeTempDir('offers');
    onTestFinished(() => removeTempDir(directory));
    const spool = await openSpool({ directory, inline: 100, memory: 1 << 20 });
    const [offered, withdrawn]: [Offer[], Gid[]] = [[], []];
    const aborted = new Set<number>();
    const sent = new Set<string>();
    const offers = new Offers({
      spool,
      from: 2 * RECORD,
      queries: () => ({
        backendOf: () => Promise.resolve(BACKEND),
        abortedAmong: (xids) => Promise.resolve(aborted.intersection(new Set(xids))),
      }),
      session: () => (isOfClient ? { watchRollbacks: () => ({ searchFrom: undefined, maySkipChecks: false }) } : {}),
      dispatched: () => logIndex(7),
      events: {
        headStartPeers: () => [PEER],
        sendToPeer: (_to, message) => {
          // Omit the repetitions, whose number depends on the clock.
          if (!sent.has(JSON.stringify(message))) {
            if (message.t === 'offer') offered.push(message);
            else withdrawn.push(message.name);
          }
          sent.add(JSON.stringify(message));
        },
      },
      log: createLogger('silent'),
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
    const isTentative = (): boolean => offers.isTentative(streams.find(TOP)!);
    const keyOfTop = (): Gid => streams.find(TOP)!.name;
    const summary = new EarlySummary(spool, offers, keyOfTop);
    const finish = (read: SpoolSummary | undefined): Promise<unknown> | undefined =>
      read?.finish(spool, keyOfTop(), streams.find(TOP)!.records.checksum);
    return { offers, offered, withdrawn, aborted, block, abort, isTentative, keyOfTop, summary, finish };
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

  it('are read to the end if the transaction gets its gid before they are on disk', async () => {
    const { offers, offered, block, keyOfTop } = await setUp();
    await block(TOP, 3);
    const read = offers.read(offered[0].name, 0, 1 << 20);
    offers.store.rename(keyOfTop(), 'gid' as Gid);
    expect((await read)?.bytes).toHaveLength(3 * RECORD);
  });

  it('are summarized for the audit, which then reads only the rest', async () => {
    const { block, summary, finish } = await setUp();
    await block(TOP, 3);
    await summary.advance();
    await block(SUB, 5);
    await summary.advance();
    expect(summary.summary?.length).toBe(6 * RECORD);
    await expect(finish(summary.summary)).resolves.toMatchObject({ hasLargeObjects: false });
  });

  it('are summarized again after a rollback during the read', async () => {
    const { block, abort, summary, finish } = await setUp();
    await block(TOP, 3);
    await block(SUB, 5);
    const read = summary.advance();
    abort(SUB);
    await read;
    expect(summary.summary).toBeUndefined();
    await block(SUB + 1, 12);
    await summary.advance();
    expect(summary.summary?.length).toBe(5 * RECORD);
    await expect(finish(summary.summary)).resolves.toMatchObject({ hasLargeObjects: false });
  });

  it('omit rows whose rollback the decoder has not read yet', async () => {
    const { offered, aborted, block } = await setUp();
    await block(TOP, 3);
    aborted.add(SUB);
    await block(SUB, 5);
    expect(offered).toMatchObject([{ length: 3 * RECORD }]);
  });

  it('delay the report of a rollback only if it undoes offered rows, and until it is confirmed', async () => {
    const { offers, offered, withdrawn, aborted, block } = await setUp();
    await block(SUB, 5);
    await block(SUB + 1, 2);
    aborted.add(SUB + 1);
    expect([await offers.endHeadStarts('db', BACKEND, false), withdrawn]).toEqual([true, []]);
    aborted.add(SUB);
    const ended = offers.endHeadStarts('db', BACKEND, false);
    expect([await Promise.race([ended, tick('waits')]), withdrawn]).toEqual(['waits', [offered[0].name]]);
    offers.onConfirmed(PEER, offered[0].name);
    expect(await ended).toBe(false);
  });

  it('are not made for a transaction that no client runs', async () => {
    const { offered, block } = await setUp(false);
    await block(TOP, 3);
    await block(TOP, 3);
    expect(offered).toEqual([]);
  });
});

it('a head start advances although each new offer depends on a later commit', () => {
  let committed = 0;
  const core = new ReceivedOffers({ isPeer: () => true, committed: () => logIndex(committed) });
  for (const index of [1, 2]) core.step({ type: 'offer', from: PEER, offer: offerOf(10 * index, index) }, 0);
  core.step({ type: 'begun', name: NAME }, 0);
  const ready = [3, 4].map((index) => {
    committed += 1;
    core.step({ type: 'offer', from: PEER, offer: offerOf(10 * index, index) }, 0);
    return core.running[0].ready;
  });
  committed += 1;
  core.step({ type: 'tick' }, 0);
  expect([...ready, core.running[0].ready]).toEqual([10, 10, 30]);
});

describe('the head starts of a member', () => {
  function setUp(impatientTables = () => Promise.resolve(['queue'])) {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] });
    onTestFinished(() => void vi.useRealTimers());
    const state = { isMember: true };
    const ended: string[] = [];
    const sent: HeadStartMessage[] = [];
    const runs: { headStart: HeadStart; pid: number }[] = [];
    const beginHeadStart = (headStart: HeadStart): void => {
      headStart.begin();
      runs.push({ headStart, pid: 1 });
    };
    const pool = { beginHeadStart, headStarts: runs, lacksSessions: false };
    const database = { pool, lockQueries: { blockersAmong: () => Promise.resolve([]) } };
    const headStarts = new HeadStarts({
      database: (() => database) as unknown as HeadStartsOptions['database'],
      impatientTables,
      events: {
        headStartsChanged: () => undefined,
        headStartReplayed: () => undefined,
        headStartEnded: (outcome) => ended.push(outcome),
        headStartPeers: () => (state.isMember ? [PEER] : []),
        committedIndex: () => logIndex(0),
        sendToPeer: (_to, message) => sent.push(message),
        offeredChanges: () => ({ type: 'remote', read: () => new Promise(() => undefined) }),
      },
      log: createLogger('silent'),
    });
    const offer = (): void => headStarts.onOffer(PEER, offerOf(10));
    offer();
    return { headStarts, state, pool, ended, sent, runs, offer };
  }

  it('do not wait for a piece when they are adopted', async () => {
    const [{ headStart }] = setUp().runs;
    const read = headStart.read(0);
    await tick();
    headStart.adopt();
    expect(await read).toBeUndefined();
  });

  it('confirm a withdrawal only after their rollback', () => {
    const { headStarts, runs, sent } = setUp();
    headStarts.onWithdrawn(PEER, NAME);
    expect(sent).toEqual([]);
    runs[0].headStart.rolledBack();
    expect(sent).toEqual([{ t: 'offer-ended', name: NAME }]);
  });

  it('last while the offer is repeated, and end after silence', async () => {
    const { ended, runs, offer } = setUp();
    for (let second = 0; second < 10; second++) await vi.advanceTimersByTimeAsync(1000).then(offer);
    expect(ended).toEqual([]);
    await vi.advanceTimersByTimeAsync(6000);
    runs[0].headStart.rolledBack();
    await vi.advanceTimersByTimeAsync(50);
    expect([ended, vi.getTimerCount()]).toEqual([['withdrawn'], 0]);
  });

  it.each<[string, (parts: ReturnType<typeof setUp>) => unknown, string]>([
    ['the link is lost', ({ headStarts }) => headStarts.onLinkDown(PEER), 'withdrawn'],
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

  it('have a new edition for each table, and edition 0 when no offer is left', async () => {
    const { headStarts, runs } = setUp();
    const offered = headStarts.edition;
    await runs[0].headStart.use(['other']);
    expect(new Set([0, offered, headStarts.edition]).size).toBe(3);
    headStarts.onLinkDown(PEER);
    expect(headStarts.edition).not.toBe(0);
    runs[0].headStart.rolledBack();
    expect(headStarts.edition).toBe(0);
  });

  it('avoid the table of an open transaction with NOWAIT', async () => {
    const { runs, ended } = setUp();
    await runs[0].headStart.use(['other']);
    expect(ended).toEqual([]);
    await runs[0].headStart.use(['child', 'queue']);
    expect(ended).toEqual(['yielded']);
  });

  it('use no table if a worker exits before it has answered', async () => {
    const { runs } = setUp(() => Promise.reject(new Error('the worker has exited')));
    await expect(runs[0].headStart.use(['other'])).rejects.toThrow('the worker has exited');
  });

  it('avoid every table once a transaction has over 100 statements that are not analyzed', async () => {
    const impatience = new Impatience();
    const { runs, ended } = setUp(() => Promise.resolve([...impatience.tables]));
    for (let count = 0; count < 100; count++) impatience.postpone({ kind: POSSIBLE_WRITE, locks: true });
    await runs[0].headStart.use(['first']);
    expect(ended).toEqual([]);
    impatience.postpone({ kind: POSSIBLE_WRITE, locks: true });
    await runs[0].headStart.use(['second']);
    expect(ended).toEqual(['yielded']);
  });
});
