import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { beside, rate, timed } from './clients.ts';
import { createItems, itemOf, UPDATE_ITEM, type SizeWorkload } from './workload.ts';

const PAUSE_MS = 100;
/** The small blocks continue for this long after a batch, because a node may still be decoding it. */
const AFTERMATH_MS = 1000;

const BATCHES: Readonly<Record<string, (rows: number) => string>> = {
  insert: (rows) => `INSERT INTO batch SELECT id, id, repeat('x', 80) FROM generate_series(1, ${rows}) id`,
  update: () => 'UPDATE batch SET n = n + 1',
  delete: () => 'DELETE FROM batch',
};

export const BATCH_NAMES = Object.keys(BATCHES);

/** Returns the most resident memory that a process has had since its start, or NaN on a system without /proc. */
function peakMegabytes(pid: number): number {
  if (process.platform !== 'linux') return NaN;
  return Number(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) / 1024;
}

/** The longest small block on two nodes, while one statement on the first changes many rows of another table. */
export const batch: SizeWorkload = async function* (clients, { rows, batches, warmUp }, { proxies }) {
  const worker = await clients.connect(0);
  await worker.query(`${createItems('item', 2)}; CREATE TABLE batch (id int PRIMARY KEY, n int, pad text)`);
  const blocks = (await clients.connectMany(2)).map(
    (client, at) => () => clients.block(client, [UPDATE_ITEM], itemOf(at)),
  );
  await rate(warmUp, blocks);
  yield ['batch', 'seconds', 'longest block, same node', 'other node', 'share', 'peak of any proxy, MB'];
  // The INSERT always runs, because the other statements need its rows.
  for (const name of BATCH_NAMES.filter((one) => one === 'insert' || batches.includes(one))) {
    const work = async (): Promise<number> => sleep(AFTERMATH_MS, await timed(() => worker.query(BATCHES[name](rows))));
    const [duration, times] = await beside(work, blocks, PAUSE_MS);
    const longest = times.map((ofNode) => Math.max(...ofNode));
    yield [
      name,
      ...[duration, ...longest].map((ms) => (ms / 1000).toFixed(2)),
      (Math.max(...longest) / duration).toFixed(2),
      Math.max(...proxies.map(peakMegabytes)).toFixed(0),
    ];
  }
};
