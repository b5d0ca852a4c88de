import { describe, expect, it, vi } from 'vitest';
import { LockedFile, ctid, type RowLock } from '../../../../src/replication/row-locks/locked-file.ts';

const FILE = { tablespace: 1663, database: 5, node: 16_384 };
const XID = 700;
const nth = (n: number): number => ctid(Math.floor(n / 200), 1 + (n % 200));

async function listed(file: LockedFile): Promise<RowLock[]> {
  const rows: RowLock[] = [];
  for await (const batch of file.batches({ withChanged: false, sinceRound: 0 })) rows.push(...batch);
  return rows;
}

describe('the locked rows of a relation', () => {
  it('takes a constant number of steps for each update of one row', async () => {
    const aborted = new Set<number>();
    const steps = vi.spyOn(aborted, 'has');
    const file = new LockedFile(FILE, { xid: XID, aborted, round: 0 });
    const updates = 1000;
    for (let i = 0; i < updates; i++) {
      file.change(XID + i, nth(i), 2);
      file.move(XID + i, nth(i), nth(i + 1));
    }
    file.lock(XID, nth(updates), 3);
    expect(await listed(file)).toEqual([{ ctid: nth(0), strength: 3 }]);
    expect(steps.mock.calls.length).toBeLessThan(5 * updates);
  });

  it('lets the event loop run while it skips rows', async () => {
    const file = new LockedFile(FILE, { xid: XID, aborted: new Set(), round: 0 });
    for (let i = 0; i < 50_000; i++) file.change(XID, nth(i), 2);
    const heartbeat = vi.fn();
    setImmediate(heartbeat);
    expect(await listed(file)).toEqual([]);
    expect(heartbeat).toHaveBeenCalled();
  });

  it('restores the weaker lock after a rollback, also in the last block of a table', async () => {
    const aborted = new Set<number>();
    const file = new LockedFile(FILE, { xid: XID, aborted, round: 0 });
    const last = ctid(2 ** 32 - 2, 291);
    file.lock(XID, last, 1);
    file.lock(XID + 1, last, 3);
    expect(await listed(file)).toEqual([{ ctid: last, strength: 3 }]);
    aborted.add(XID + 1);
    expect(await listed(file)).toEqual([{ ctid: last, strength: 1 }]);
  });
});
