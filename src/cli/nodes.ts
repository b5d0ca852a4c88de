import { Command, InvalidArgumentError } from 'commander';
import { parse } from 'yaml';
import { loadConfig } from '../config/load.ts';
import { isFollower } from '../config/schema.ts';
import type { NewEntry } from '../features/join/invitation.ts';
import { withNode, withRole } from '../proxy/operations/config-file.ts';
import { commandText } from '../runtime/command-text.ts';
import { nodeId, type NodeId } from '../runtime/ids.ts';
import { configOption } from './config-option.ts';
import { changeOwnFile, type ChangeOptions } from './nodes/own-file.ts';
import { tellFollowers } from './nodes/other-nodes.ts';
import { changeOwnRole, type RoleOptions } from './nodes/own-role.ts';
import type { Print } from './progress.ts';
import { timeoutOption } from './restart.ts';

/** `pgmm nodes` changes the `nodes` setting in configuration files and in running proxies. */
export function nodesCommand(print: Print = console.log): Command {
  const add = new Command('add')
    .description("add a node to this node's configuration and reload it; run it on each other node")
    .argument('<entry>', 'entry for the list of nodes, as "pgmm join" prints it', parseEntry)
    .option('--follower', 'add it as a follower, like "follower: true" in the entry')
    .option('--replace', 'change the addresses of an existing node')
    .action((entry: NewEntry, { follower, ...options }: ChangeOptions & { follower?: true }) => {
      const edited = (): string => withNode(options.config, entry.id, { ...entry, ...(follower && { follower }) });
      return changeOwnFile(nodeId(entry.id), edited, options, print);
    });
  const remove = new Command('remove')
    .description('permanently remove a node whose proxy is stopped; run it on each other member and witness')
    .argument('<id>', 'id of the node', parseId)
    .action((id: NodeId, options: ChangeOptions) => removeNode(id, options, print));
  const promote = roleCommand('promote', print).description('make this follower a member, and restart its proxy');
  const demote = roleCommand('demote', print).description('make this member a follower, and restart its proxy');
  const nodes = new Command('nodes').description('change the list of nodes without stopping writes');
  for (const command of [add, remove, promote, demote])
    nodes.addCommand(
      command
        .addOption(configOption('configuration file to change'))
        .option('--wait <seconds>', 'how long to wait for the other nodes', wholeNumber, 15)
        .option('--dry-run', 'show what would be done, but change nothing'),
    );
  return nodes;
}

async function removeNode(id: NodeId, options: ChangeOptions, print: Print): Promise<void> {
  await changeOwnFile(id, () => withNode(options.config, id, undefined), options, print);
  const config = loadConfig(options.config);
  if (options.dryRun !== true && !isFollower(config))
    await tellFollowers(config, { operation: 'remove', input: id, words: `nodes remove ${id}` }, print);
}

function roleCommand(name: 'promote' | 'demote', print: Print): Command {
  const follows = name === 'demote';
  return new Command(name)
    .argument('[id]', 'id of another node, to change only its entry in the configuration of this node', parseId)
    .addOption(timeoutOption('how long to wait for the drain, and for the node to return'))
    .action(async (id: NodeId | undefined, options: RoleOptions) => {
      const { config: file } = options;
      if (id === undefined || id === loadConfig(file).node) return await changeOwnRole(name, options, print);
      print(`this changes only ${file}; "${commandText(`nodes ${name}`)}" on node ${id} changes that node itself`);
      await changeOwnFile(id, () => withRole(file, id, follows), { ...options, replace: true }, print);
    });
}

function parseEntry(text: string): NewEntry {
  const entry = parse(text) as Partial<NewEntry> | null;
  if (Number.isInteger(entry?.id)) return entry as NewEntry;
  throw new InvalidArgumentError('expected an entry such as { id: 4, peer: { host: 10.0.0.4, port: 6433 } }.');
}

const parseId = (text: string): NodeId => nodeId(wholeNumber(text));

function wholeNumber(text: string): number {
  if (/^\d{1,6}$/.test(text)) return Number(text);
  throw new InvalidArgumentError('expected a whole number.');
}
