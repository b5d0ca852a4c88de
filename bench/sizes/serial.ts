import { median } from '../latency.ts';
import { rate, repeated } from './clients.ts';
import type { SizeWorkload } from './workload.ts';

const CLIENTS = [3, 9, 30];
const KEYS = { uuid: 'uuid DEFAULT gen_random_uuid()', serial: 'bigserial' };

/** Single INSERTs from all nodes, with a serial key in turn with a uuid key. */
export const serial: SizeWorkload = async function* (clients, { seconds, repeats, warmUp }) {
  const sessions = await clients.connectMany(Math.max(...CLIENTS));
  for (const [table, key] of Object.entries(KEYS))
    await sessions[0].query(`CREATE TABLE with_${table} (id ${key} PRIMARY KEY)`);

  const measure = (key: keyof typeof KEYS, count: number, duration = seconds): Promise<number> =>
    rate(
      duration,
      sessions.slice(0, count).map((client) => () => client.query(`INSERT INTO with_${key} DEFAULT VALUES`)),
    );

  await measure('serial', sessions.length, warmUp);
  yield ['clients', 'uuid, tps', 'serial, tps', 'ratio'];
  for (const count of CLIENTS) {
    const pairs = await repeated(repeats, async () => ({
      uuid: await measure('uuid', count),
      own: await measure('serial', count),
    }));
    yield [
      String(count),
      median(pairs.map(({ uuid }) => uuid)).toFixed(0),
      median(pairs.map(({ own }) => own)).toFixed(0),
      median(pairs.map(({ uuid, own }) => own / uuid)).toFixed(2),
    ];
  }
};
