import { Command, InvalidArgumentError } from 'commander';
import { parse } from 'yaml';
import { changesBetween } from '../config/changes.ts';
import { readText } from '../config/file-text.ts';
import { loadConfig, parseConfig } from '../config/load.ts';
import type { Config } from '../config/schema.ts';
import type { ReloadAnswer } from '../proxy/operations/reload.ts';
import { lockHolder } from '../runtime/directory-lock.ts';
import { nodeId, type NodeId } from '../runtime/ids.ts';
import { rewriteConfig, withNode } from '../proxy/operations/config-file.ts';
import { poll } from './dev/poll.ts';
import type { Print } from './progress.ts';
import { askToReload } from './reload.ts';
import { configOption } from './config-option.ts';

interface Options {
  readonly config: string;
  readonly wait: number;
  readonly replace?: true;
  readonly dryRun?: true;
}

/** An entry of `nodes` as written in the file. Only `id` is checked here; `parseConfig` validates the rest. */
interface Entry {
  readonly id: NodeId;
}

const POLL_INTERVAL_MS = 200;

/** `pgmm nodes add|remove` changes the `nodes` setting in this node's configuration file and in its running proxy. */
export function nodesCommand(print: Print = console.log): Command {
  const add = new Command('add')
    .description('add a node to the configuration and reload it')
    .argument('<entry>', 'entry for the list of nodes, as "pgmm join" prints it', parseEntry)
    .option('--replace', 'change the addresses of an existing node')
    .action((entry: Entry, options: Options) => change(entry.id, entry, options, print));
  const remove = new Command('remove')
    .description('permanently remove a node whose proxy is stopped')
    .argument('<id>', 'id of the node', (text) => nodeId(wholeNumber(text)))
    .action((id: NodeId, options: Options) => change(id, undefined, options, print));
  const nodes = new Command('nodes').description(
    'change the list of nodes without stopping writes; run it on each node',
  );
  for (const command of [add, remove])
    nodes.addCommand(
      command
        .addOption(configOption('configuration file to change'))
        .option('--wait <seconds>', 'how long to wait for the other nodes', wholeNumber, 15)
        .option('--dry-run', 'show what would be done, but change nothing'),
    );
  return nodes;
}

async function change(id: NodeId, entry: Entry | undefined, options: Options, print: Print): Promise<void> {
  const { config: file, replace, dryRun } = options;
  const config = loadConfig(file);
  if (id === config.node) throw new Error(`${file} belongs to node ${id} itself: run this command on each other node`);
  if (lockHolder(config.dataDir) === undefined)
    throw new Error(`the proxy of node ${config.node} must be running to check whether the other nodes are ready`);
  const before = readText(file);
  const text = withNode(file, id, entry);
  const next = parseConfig(text, file);
  const differs = changesBetween(config, next).length > 0;
  const isMoved = differs && next.nodes.length === config.nodes.length;
  if (isMoved && !replace) throw new Error(`${file} has another entry for node ${id}: --replace overwrites it`);
  // Ask the running proxy whether the change is safe, and only then write it to the file. A proxy does not start
  // with a file that lacks a voter.
  if (differs && !isMoved) await untilAgreed(config, id, entry === undefined, options.wait, print);
  const ids = next.nodes.map((one) => one.id).join(', ');
  if (dryRun) {
    print(`node ${config.node} would continue with nodes ${ids}`);
    return;
  }
  // The proxy can refuse the reload although it approved the change above, so retry. This happens if another node has
  // applied the same change meanwhile, and this proxy has yet to catch up with it.
  const { applied, afterRestart } = await poll(
    `${file} is applied`,
    () => apply(config, file, before, differs ? text : undefined),
    {
      timeoutMs: options.wait * 1000,
      everyMs: POLL_INTERVAL_MS,
    },
  );
  // The proxy has no objection to repeating a removal when the log has committed it.
  if (entry === undefined) await untilAgreed(config, id, true, options.wait, () => undefined);
  for (const setting of applied) print(`applied: ${setting}`);
  for (const setting of afterRestart) print(`requires a restart of the proxy: ${setting}`);
  print(`node ${config.node} continues with nodes ${ids}`);
  if (next.nodes.length === 2 && next.referee === undefined)
    print('warning: two nodes accept writes only while both are running');
}

/** Writes `text` to the file, if given, and has the proxy reload it. Restores the old text if the proxy refuses. */
async function apply(
  { dataDir }: Config,
  file: string,
  before: string,
  text: string | undefined,
): Promise<ReloadAnswer> {
  if (text !== undefined) await rewriteConfig(file, text);
  const answer = await askToReload(dataDir, { dryRun: false, isCommand: true });
  if (answer.problems.length === 0) return answer;
  if (text !== undefined) await rewriteConfig(file, before);
  throw new Error(answer.problems.join('; '));
}

async function untilAgreed(
  config: Config,
  node: NodeId,
  leaves: boolean,
  seconds: number,
  print: Print,
): Promise<void> {
  let lastObjection: string | undefined;
  const isAgreed = async (): Promise<boolean> => {
    const answer = await askToReload(config.dataDir, { dryRun: true, about: { node, leaves } });
    const { objection = answer.problems.join('; ') } = answer;
    if (objection === null) return true;
    if (objection !== lastObjection) print(`waiting: ${objection}`);
    lastObjection = objection;
    return false;
  };
  const pollOptions = {
    timeoutMs: seconds * 1000,
    everyMs: POLL_INTERVAL_MS,
    describe: (): string | undefined => lastObjection,
  };
  await poll(`${leaves ? 'removing' : 'adding'} node ${node}`, isAgreed, pollOptions);
}

function parseEntry(text: string): Entry {
  const entry = parse(text) as Partial<Entry> | null;
  if (Number.isInteger(entry?.id)) return entry as Entry;
  throw new InvalidArgumentError('expected an entry such as { id: 4, peer: { host: 10.0.0.4, port: 6433 } }.');
}

function wholeNumber(text: string): number {
  if (/^\d{1,6}$/.test(text)) return Number(text);
  throw new InvalidArgumentError('expected a whole number.');
}
