import { Command, Option } from 'commander';
import { loadConfig } from '../config/load.ts';
import { dataNodes } from '../proxy/parts.ts';
import { commandText } from '../runtime/command-text.ts';
import { configOption } from './config-option.ts';
import { withMembers, type Member } from './repair/members.ts';
import { repairInRounds } from './repair/rounds.ts';
import { targetsOfNodes } from './verify/targets.ts';

interface Options {
  readonly config: string;
  readonly database: string;
  readonly table?: string[];
  readonly allTables?: true;
  readonly from: string;
  readonly dryRun?: true;
}

/** `pgmm repair` makes tables on all members equal to those of one node. */
export function repairCommand(print: (line: string) => void = console.log): Command {
  const collect = (name: string, earlier: string[] | undefined): string[] => [...(earlier ?? []), name];
  return new Command('repair')
    .description("make a table on all nodes equal to one node's (see docs/how-to/repair.md)")
    .addOption(configOption())
    .requiredOption('--database <name>', 'database of the table')
    .option('--table <schema.table>', 'table to repair; can be repeated', collect)
    .addOption(new Option('--all-tables', 'repair all tables of the database').conflicts('table'))
    .requiredOption('--from <node>', 'id of the node whose rows are correct')
    .option('--dry-run', 'show what would be done, but change nothing')
    .action((options: Options) => repair(options, print));
}

async function repair(options: Options, print: (line: string) => void): Promise<void> {
  const { database, table: names = null, from, dryRun = false } = options;
  if (names === null && options.allTables === undefined) throw new Error('specify --table or --all-tables');
  const config = loadConfig(options.config);
  if (config.followers.some(({ id }) => String(id) === from))
    throw new Error(`--from: node ${from} is a follower, and only a member can be the source`);
  if (!dataNodes(config).some(({ id }) => String(id) === from))
    throw new Error(`--from: ${options.config} lists no node ${from} with data`);
  await withMembers(config, async ({ members, absent }) => {
    for (const [id, reason] of absent) print(`node ${id} is left out: ${reason}`);
    if (config.followers.length > 0)
      print(`followers are not compared: afterwards, run "${commandText('verify')}", and reclone one that differs`);
    const source = members.find(({ id }) => String(id) === from);
    if (source === undefined) throw new Error(`node ${from} cannot be the source until it is a reachable member`);
    const all = targetsOfNodes(config, options.config);
    const targets = members.flatMap(({ id }) => all.filter(({ name }) => name === `node ${id}`));
    await repairInRounds({ members, absent, source, targets, database, names, dryRun, print });
    if (dryRun) print('dry run: nothing was changed');
    if (absent.size > 0)
      throw new Error(
        `node ${[...absent.keys()].join(' and node ')} could not be compared, so recorded bypasses remain: ` +
          'run the command again when all nodes are members',
      );
    if (dryRun) return;
    print('the alarms for the compared rows are cleared');
    for (const member of members) await printRemaining(member, print);
  });
}

async function printRemaining({ id, ask }: Member, print: (line: string) => void): Promise<void> {
  for (const { database, table } of await ask('bypassed', null))
    print(
      `node ${id} still records a bypass of ${table} in ` +
        (database === null ? 'an unknown database' : `database ${database}`),
    );
}
