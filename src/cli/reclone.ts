import { chmodSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Command, Option } from 'commander';
import { readBypasses } from '../cluster/bypass-record.ts';
import { REQUEST_FILE } from '../features/reclone/recloner.ts';
import { loadConfig } from '../config/load.ts';
import { isWitness, type Config } from '../config/schema.ts';
import { refuseServerInUse } from '../proxy/other-proxy.ts';
import { otherNodes } from '../proxy/parts.ts';
import { confirmDroppedSlots, dropSlotsOption, type SlotOptions } from './drop-slots.ts';
import { watchCopy } from './join/watch.ts';
import { configOption } from './config-option.ts';
import { dropOldData, listOldData } from './old-data.ts';
import { tryAskOwnStatus } from './status/ask.ts';
import { lockHolder } from '../runtime/directory-lock.ts';
import { forceOption, refuseToBreakQuorum, type ForceOptions } from './quorum.ts';
import { commandText } from '../runtime/command-text.ts';

interface Options extends SlotOptions, ForceOptions {
  readonly config: string;
  readonly from?: string;
  readonly listOld?: true;
  readonly dropOld?: string;
  readonly wait?: true;
  readonly dryRun?: true;
}

const COPY_OPTIONS = ['from', 'wait'];

/** `pgmm reclone` asks the proxy to replace this node's data with a copy of another node's. */
export function recloneCommand(print: (line: string) => void = console.log): Command {
  return new Command('reclone')
    .description("replace this node's data with a copy of another node's (see docs/how-to/reclone.md)")
    .addOption(configOption())
    .option('--from <node>', 'id of the node to copy (default: any member)')
    .option('--wait', 'show progress until the node serves clients again')
    .option('--dry-run', 'show what would be done, but change nothing')
    .addOption(new Option('--list-old', 'only list the data that earlier reclones have kept').conflicts(COPY_OPTIONS))
    .addOption(
      new Option('--drop-old <time>', 'only delete the data that one reclone has kept').conflicts([
        ...COPY_OPTIONS,
        'listOld',
      ]),
    )
    .addOption(dropSlotsOption())
    .addOption(forceOption())
    .action(async (options: Options) => {
      const { config: file, from, wait, dryRun } = options;
      const config = loadConfig(file);
      const { dataDir, node, reclone } = config;
      if (isWitness(config)) throw new Error(`node ${node} is a witness: it has no data to replace`);
      if (options.listOld) return listOldData(config, print);
      if (options.dropOld !== undefined) return dropOldData(config, options.dropOld, dryRun === true, print);
      if (reclone.method === 'physical' && reclone.dataDirectory === undefined)
        throw new Error(`${file} is not set up for a copy: set reclone.data_directory, stop and start`);
      const others = otherNodes(config).map(String);
      if (others.length === 0) throw new Error('no other node has data to copy: see docs/how-to/backup.md');
      if (from !== undefined && !others.includes(from))
        throw new Error(`--from: expected another member (${others.join(', ')}), got ${from}`);
      await refuseUnfitNode(config);
      await refuseToBreakQuorum(config, options);
      for (const line of lostWrites(config)) print(line);
      await confirmDroppedSlots(config, options, print);
      if (dryRun) {
        const old = `${reclone.keepOld ? 'keep' : 'delete'} its own (reclone.keep_old)`;
        return print(`node ${node} would copy the data of node ${from ?? others.join(' or ')}, and ${old}`);
      }
      // Create the request atomically, so that the proxy never reads it without the donor's ID. Make it readable by
      // all, because the proxy may run as another user.
      const request = join(dataDir, REQUEST_FILE);
      writeFileSync(`${request}.new`, from ?? '');
      chmodSync(`${request}.new`, 0o644);
      renameSync(`${request}.new`, request);
      print(
        `requested: the proxy of node ${node} copies and installs another node's data; see "${commandText('status')}"`,
      );
      if (reclone.keepOld) print(`the former data is kept: see "${commandText('reclone --list-old')}"`);
      if (wait) await watchCopy(config, print);
    });
}

/**
 * Throws if the copy would replace the data under another proxy, or if this node's proxy refuses its decision log. It
 * then knows no members, and could never choose a donor.
 */
async function refuseUnfitNode(config: Config): Promise<void> {
  const isRunning = lockHolder(config.dataDir) !== undefined;
  const code = (isRunning ? await tryAskOwnStatus(config) : undefined)?.observed.failure?.code ?? '';
  if (!isRunning || ['other-node', 'other-cluster'].includes(code)) await refuseServerInUse(config);
  if (['log-lost', 'other-log'].includes(code))
    throw new Error(
      `node ${config.node} has lost its decision log, which a copy does not replace: first run ` +
        `"sudo ${commandText('adopt --lost-log --start')}"`,
    );
}

/** Returns a warning if writes have bypassed this node's proxy. No donor has those writes, so the copy lacks them. */
function lostWrites({ node, dataDir, reclone }: Config): string[] {
  const { count, last, unseen } = readBypasses(dataDir);
  if (last === null && unseen.length === 0) return [];
  const writes =
    last === null
      ? `any writes that bypassed the proxy of node ${node} before ${unseen[0].at}`
      : `${count} transactions that bypassed the proxy of node ${node}, ` +
        `the last at ${last.at} on ${last.tables.join(', ')}`;
  return [
    `warning: the copy lacks ${writes}; the former data is ${reclone.keepOld ? 'kept' : 'deleted'} (reclone.keep_old)`,
  ];
}
