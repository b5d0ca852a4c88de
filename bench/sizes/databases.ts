import { setTimeout as sleep } from 'node:timers/promises';
import { median } from '../latency.ts';
import { beside, rate, repeated, timed } from './clients.ts';
import { createItems, itemOf, UPDATE_ITEM, type SizeWorkload } from './workload.ts';

const CLIENTS = 8;
/** Each of the other databases has one write in this time. */
const WRITE_INTERVAL_MS = 2000;

/** UPDATE by key beside little-used databases, compared with the time before they exist and after they are dropped. */
export const databases: SizeWorkload = async function* (clients, { databases: count, seconds, repeats, warmUp }) {
  const sessions = await clients.connectMany(CLIENTS);
  const updates = sessions.map((client, at) => () => client.query(UPDATE_ITEM, [itemOf(at)]));
  async function measure(): Promise<number[]> {
    await rate(warmUp, updates);
    return await repeated(repeats, () => rate(seconds, updates));
  }

  await sessions[0].query(createItems('item', CLIENTS));
  const before = await measure();
  const others = await repeated(count, async (at) => {
    await sessions[0].query(`CREATE DATABASE other${at}`);
    const client = await clients.connect(at, `other${at}`);
    await client.query(createItems('item', 1));
    return client;
  });
  const writes = others.map((client, at) => async () => {
    await sleep(WRITE_INTERVAL_MS - ((performance.now() + (at * WRITE_INTERVAL_MS) / count) % WRITE_INTERVAL_MS) + 1);
    return await timed(() => client.query(UPDATE_ITEM, [itemOf(0)]));
  });
  const [during, times] = await beside(measure, writes);
  for (const [at, client] of others.entries()) {
    await client.end();
    await sessions[0].query(`DROP DATABASE other${at}`);
  }
  const [without, among] = [median([...before, ...(await measure())]), median(during)];
  yield ['other databases', 'tps without', 'tps beside them', 'ratio', 'a write in one of them, ms'];
  yield [
    ...[count, without, among].map((figure) => figure.toFixed(0)),
    (among / without).toFixed(2),
    median(times.flat()).toFixed(1),
  ];
};
