import { readdirSync, writeFileSync } from 'node:fs';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import type { TransactionSpool } from '../../../../src/replication/decode/spool.ts';
import { openSpool } from '../../../support/spool.ts';
import { PgError } from '../../../../src/runtime/errors.ts';
import type { Gid } from '../../../../src/runtime/ids.ts';
import { makeTempDir, removeTempDir } from '../../../support/temp-dir.ts';

const GID = 'pgmm:test:1:1:1:1' as Gid;

describe('TransactionSpool', () => {
  let directory: string;
  beforeEach(() => {
    directory = makeTempDir('spool');
  });
  afterEach(() => removeTempDir(directory));

  const open = (inline = 1000, memory = 1 << 20) => openSpool({ directory: `${directory}/spool`, inline, memory });
  const files = () => readdirSync(`${directory}/spool`);

  it('closes and removes its files when it is closed, and creates no more', async () => {
    const spool = await open();
    const store = (gid: Gid): Promise<void> => {
      spool.begin(gid);
      spool.append(gid, Buffer.alloc(2000));
      spool.complete(gid);
      return spool.settled(gid);
    };
    await store('written' as Gid);
    expect(files()).toHaveLength(1);
    await Promise.all([store('queued' as Gid), spool.close(), store('late' as Gid)]);
    expect(files()).toEqual([]);
  });

  async function readAll(spool: TransactionSpool, gid: Gid, limit: number): Promise<Buffer> {
    const pieces: Buffer[] = [];
    for (let offset = 0; ;) {
      const { bytes, last } = await spool.read(gid, offset, limit);
      pieces.push(bytes);
      offset += bytes.length;
      if (last) return Buffer.concat(pieces);
    }
  }

  it('keeps one timer for each reader that waits for the decoder', async ({ onTestFinished }) => {
    const spool = await open();
    spool.begin(GID);
    spool.offer(GID, 0);
    await spool.settled(GID);
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    const reads = [spool.read(GID, 0, 100), spool.read(GID, 0, 100)];
    for (let block = 0; block < 10; block++) {
      spool.offer(GID, 0);
      await vi.advanceTimersByTimeAsync(1);
    }
    expect(vi.getTimerCount()).toBe(2);
    await Promise.all([...reads, vi.advanceTimersByTimeAsync(100)]);
    spool.release(GID);
  });

  it('returns a small transaction as one piece, without a file', async () => {
    const spool = await open();
    spool.begin(GID);
    spool.append(GID, Buffer.from('abc'));
    spool.append(GID, Buffer.from('def'));
    expect(spool.complete(GID)?.toString()).toBe('abcdef');
    expect((await readAll(spool, GID, 4)).toString()).toBe('abcdef');
    expect(files()).toEqual([]);
    spool.release(GID);
    expect(spool.usage.memory).toBe(0);
  });

  it('fails a reader whose file has lost its end', async () => {
    const spool = await open();
    spool.begin(GID);
    spool.append(GID, Buffer.alloc(2000));
    spool.complete(GID);
    await spool.settled(GID);
    writeFileSync(`${directory}/spool/${files()[0]}`, Buffer.alloc(500));
    await expect(spool.read(GID, 500, 100)).rejects.toMatchObject({ sqlstate: '58030' });
    spool.release(GID);
  });

  it('returns the offered bytes to readers, and an empty piece until more are offered', async () => {
    const spool = await open();
    spool.begin(GID);
    spool.append(GID, Buffer.from('firm, doubtful'));
    spool.offer(GID, 4);
    await spool.settled(GID);
    expect(await spool.read(GID, 0, 100)).toEqual({ bytes: Buffer.from('firm'), last: false });
    expect(await spool.read(GID, 4, 100)).toEqual({ bytes: Buffer.alloc(0), last: false });
    spool.truncate(GID, 4);
    spool.append(GID, Buffer.from(' and whole'));
    expect(spool.complete(GID)).toBeUndefined();
    expect((await readAll(spool, GID, 3)).toString()).toBe('firm and whole');
    spool.release(GID);
  });

  it.for(['begin', 'rename'])('fails readers if decoding restarts after a part was offered: %s', async (way) => {
    const spool = await open();
    spool.begin(GID);
    spool.append(GID, Buffer.from('first'));
    spool.offer(GID, 5);
    spool.interrupt(GID);
    const name = way === 'begin' ? GID : ('streamed:1' as Gid);
    spool.begin(name);
    spool.append(name, Buffer.from('the second'));
    spool.rename(name, GID);
    expect(spool.complete(GID)).toBeUndefined();
    await expect(spool.read(GID, 5, 100)).rejects.toMatchObject({
      sqlstate: '40001',
      message: 'their decoding was interrupted',
    });
    spool.release(GID);
    expect(spool.usage).toEqual({ memory: 0, disk: 0 });
  });

  it('truncates the end of a transaction under a provisional name, in memory or in its file', async () => {
    for (const inline of [5, 1000]) {
      const spool = await open(inline);
      const name = 'streamed:1' as Gid;
      spool.begin(name);
      spool.append(name, Buffer.from('abcd'));
      spool.append(name, Buffer.alloc(2 << 20, 'x'));
      spool.truncate(name, 2);
      spool.append(name, Buffer.from('ef'));
      spool.rename(name, GID);
      spool.complete(GID);
      expect((await readAll(spool, GID, 3)).toString()).toBe('abef');
      spool.release(GID);
      expect(spool.usage.memory).toBe(0);
    }
  });

  it('lets several readers follow a large transaction that is still coming in', async () => {
    const spool = await open();
    spool.begin(GID);
    const expected: Buffer[] = [];
    const readers = [readAll(spool, GID, 7000), readAll(spool, GID, 300_000)];
    for (let i = 0; i < 100; i++) {
      const piece = Buffer.alloc(50_000, i);
      expected.push(piece);
      if (!spool.append(GID, piece)) await spool.settled(GID);
    }
    expect(spool.complete(GID)).toBeUndefined();
    const all = Buffer.concat(expected);
    for (const read of [...(await Promise.all(readers)), await readAll(spool, GID, 65536)])
      expect(read.equals(all)).toBe(true);
    expect(spool.usage.memory).toBe(0);
    spool.release(GID);
    await expect.poll(files).toEqual([]);
    await expect(spool.read(GID, 0, 1)).rejects.toThrow('no longer stored');
  });

  it('stays within its memory limit', async () => {
    const spool = await open(1000, 5000);
    const gids = Array.from({ length: 20 }, (_, i) => `${GID}${i}` as Gid);
    for (const gid of gids) {
      spool.begin(gid);
      spool.append(gid, Buffer.alloc(900));
      spool.complete(gid);
    }
    expect(spool.usage.memory).toBeLessThanOrEqual(5000);
    for (const gid of gids) {
      expect(await readAll(spool, gid, 100)).toHaveLength(900);
      spool.release(gid);
    }
    await expect.poll(files).toEqual([]);
  });

  it('reports a failed disk write only to the readers of that transaction', async () => {
    const spool = await open();
    // Simulate a full disk by replacing the spool directory with a file, so that no spool file can be created.
    removeTempDir(`${directory}/spool`);
    writeFileSync(`${directory}/spool`, '');
    spool.begin(GID);
    const reader = readAll(spool, GID, 1000);
    const failure = expect(reader).rejects.toMatchObject({ sqlstate: '58030' });
    spool.append(GID, Buffer.alloc(2 << 20));
    spool.complete(GID);
    await failure;
    await expect(spool.settled(GID)).rejects.toMatchObject({ sqlstate: '58030' });
    const other = `${GID}2` as Gid;
    spool.begin(other);
    spool.append(other, Buffer.from('x'));
    expect(spool.complete(other)?.toString()).toBe('x');
  });

  it('returns no part of an abandoned transaction, however small', async () => {
    const spool = await open();
    spool.begin(GID);
    spool.append(GID, Buffer.from('a part'));
    spool.fail(GID, new PgError('58030', 'the rest is not to be had'));
    expect(spool.complete(GID)).toBeUndefined();
    await expect(spool.read(GID, 0, 10)).rejects.toMatchObject({ sqlstate: '58030' });
    spool.release(GID);
    expect(spool.usage).toEqual({ memory: 0, disk: 0 });
  });

  it('removes the files of an earlier run, and can restart a transaction', async () => {
    const first = await open();
    first.begin(GID);
    first.append(GID, Buffer.alloc(3 << 20, 1));
    first.begin(GID);
    first.append(GID, Buffer.alloc(2 << 20, 2));
    first.complete(GID);
    expect((await readAll(first, GID, 1 << 20)).equals(Buffer.alloc(2 << 20, 2))).toBe(true);
    first.release(GID);
    await expect.poll(files).toEqual([]);
    writeFileSync(`${directory}/spool/left`, '');
    const second = await open();
    expect(files()).toEqual([]);
    await expect(second.read(GID, 0, 1)).rejects.toThrow('no longer stored');
  });
});
