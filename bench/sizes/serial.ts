import { median } from '../latency.ts';
import { rate, repeated } from './clients.ts';
import type { SizeWorkload } from './workload.ts';

const CLIENTS = 9;
const KEYS = { uuid: 'uuid DEFAULT gen_random_uuid()', serial: 'bigserial' };
/** The seconds after the start of the clients at which a period ends. */
const PERIODS = [1, 2, 4];

/** INSERTs into a new table from all nodes, with a serial key in turn with a uuid key. */
export const serial: SizeWorkload = async function* (clients, { seconds, repeats, warmUp }) {
  const sessions = await clients.connectMany(CLIENTS);
  const ends = [...PERIODS, PERIODS.at(-1)! + seconds];

  /** Returns the INSERTs per second in each period. */
  async function measure(key: keyof typeof KEYS, duration = ends.at(-1)!): Promise<number[]> {
    await sessions[0].query(`DROP TABLE IF EXISTS entry; CREATE TABLE entry (id ${KEYS[key]} PRIMARY KEY)`);
    const began = performance.now();
    const times: number[] = [];
    const inserts = sessions.map((client) => async () => {
      await clients.block(client, ['INSERT INTO entry DEFAULT VALUES']);
      times.push((performance.now() - began) / 1000);
    });
    await rate(duration, inserts);
    return ends.map((end, at) => {
      const start = ends[at - 1] ?? 0;
      return times.filter((time) => time >= start && time < end).length / (end - start);
    });
  }

  await measure('uuid', warmUp);
  const pairs = await repeated(repeats, async () => ({ uuid: await measure('uuid'), own: await measure('serial') }));
  yield ['seconds', 'uuid, tps', 'serial, tps', 'ratio'];
  for (const [at, end] of ends.entries())
    yield [
      `${ends[at - 1] ?? 0} to ${end}`,
      median(pairs.map(({ uuid }) => uuid[at])).toFixed(0),
      median(pairs.map(({ own }) => own[at])).toFixed(0),
      median(pairs.map(({ uuid, own }) => own[at] / uuid[at])).toFixed(2),
    ];
};
