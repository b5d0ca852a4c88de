import { join, resolve } from 'node:path';
import { slowDisk } from '../../test/support/slow-disk.ts';
import { Interrupts } from '../interrupts.ts';
import { aligned } from '../report.ts';
import { SlowNetwork } from '../slow-network.ts';
import { ROOT, startProxies } from '../targets.ts';
import { batch } from './batch.ts';
import { Clients } from './clients.ts';
import { databases } from './databases.ts';
import { ordinary } from './ordinary.ts';
import { schema } from './schema.ts';
import { serial } from './serial.ts';
import type { Sizes } from './workload.ts';

const NODES = 3;
const WORKLOADS = { batch, schema, ordinary, serial, databases };

type SizeName = keyof typeof WORKLOADS;

export const SIZE_NAMES = Object.keys(WORKLOADS) as SizeName[];

export interface SizesOptions extends Sizes {
  /** A directory with another commit of this project, installed and built. */
  readonly checkout?: string;
  readonly postgresBin?: string;
  /** The milliseconds that are added to every flush. */
  readonly slowDisk?: number;
  /** The milliseconds that are added to every round trip between nodes. */
  readonly slowNetwork?: number;
}

/** `npm run bench -- sizes`: what a commit pays for work and data that it does not touch. */
export async function sizes(name: SizeName, options: SizesOptions): Promise<void> {
  const main = join(resolve(options.checkout ?? ROOT), 'dist/main.js');
  const interrupts = new Interrupts();
  const disk = options.slowDisk === undefined ? undefined : await slowDisk(options.slowDisk, options.postgresBin);
  const postgresBin = disk?.postgresBin ?? options.postgresBin;
  const network = options.slowNetwork === undefined ? undefined : new SlowNetwork(options.slowNetwork);
  const libraries = [disk?.env['LD_PRELOAD'], network?.library].flatMap((library) => library ?? []);
  const env = libraries.length === 0 ? undefined : { LD_PRELOAD: libraries.join(':') };
  const target = await startProxies({ nodes: NODES, postgresBin, env, main, network }).catch((error: unknown) => {
    network?.remove();
    disk?.remove();
    throw error;
  });
  const clients = new Clients(target, interrupts);
  const table: string[][] = [];
  try {
    for await (const row of WORKLOADS[name](clients, options, target)) {
      table.push(row);
      interrupts.check();
    }
  } finally {
    if (table.length > 1) console.log(`${aligned(table).join('\n')}\n`);
    await clients.end();
    await target.stop();
    network?.remove();
    disk?.remove();
    interrupts.end();
  }
}
