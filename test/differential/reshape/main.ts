/** `npm run reshape`: runs SQL files in other shapes on a cluster, and prints the refusals and the differences. */
import { readFileSync } from 'node:fs';
import { basename } from 'node:path';
import { parseArgs } from 'node:util';
import { Prng } from '../../../src/consensus/core/random.ts';
import { AUDIT_ALL, FEW_CLIENTS, startCluster } from '../../support/cluster.ts';
import { startPostgres, testedBin } from '../../support/postgres.ts';
import { ReshapedRun, type Finding } from './run.ts';
import { SHAPES, type ShapeName } from './shapes.ts';
import { statementsOf } from './statements.ts';

const { values, positionals: files } = parseArgs({
  allowPositionals: true,
  options: {
    seed: { type: 'string', default: '1' },
    /** A node is away during a part of every file whose number is a multiple of this. */
    'away-every': { type: 'string', default: '4' },
    /** The dist/main.js of another build. */
    main: { type: 'string' },
  },
});
if (files.length === 0) throw new Error('name the SQL files to run');

const counts = { refusals: 0, differences: 0 };
function report({ kind, lines, sql }: Finding): void {
  counts[kind === 'refused' ? 'refusals' : 'differences'] += 1;
  const shown = [
    ...lines.map((line) => line.slice(0, 300)),
    `after: ${sql.join('; ').replace(/\s+/g, ' ').slice(0, 1500)}`,
  ];
  console.log(`  ${kind}: ${shown.join('\n    ')}`);
}

const options = { ...FEW_CLIENTS, asSuperuser: true, relays: false, env: AUDIT_ALL, main: values.main };
const [plain, cluster] = await Promise.all([startPostgres({ settings: { fsync: 'off' } }), startCluster(options)]);
try {
  await cluster.ready();
  const common = { plainUri: plain.uri(), cluster, bin: testedBin, shapes: Object.keys(SHAPES) as ShapeName[], report };
  for (const [at, file] of files.entries()) {
    console.log(basename(file));
    const hasAbsence = (at + 1) % Number(values['away-every']) === 0;
    const { statements, transactions } = await ReshapedRun.run(
      {
        ...common,
        sizes: [1, 2, 3, 4, 5, 6, 7, 8],
        database: `reshaped_${at}`,
        random: new Prng(Number(values.seed) + at),
        hasAbsence,
      },
      statementsOf(readFileSync(file, 'utf8')),
    );
    console.log(`  committed ${statements} statements in ${transactions} transactions`);
  }
} finally {
  await Promise.all([plain.stop(), cluster.stop()]);
}
console.log(`${counts.refusals} refusals, ${counts.differences} differences`);
process.exitCode = counts.differences === 0 ? 0 : 1;
