import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Command, InvalidArgumentError } from 'commander';
import type { ClusterStatus } from '../admin/status.ts';
import { loadConfig } from '../config/load.ts';
import { adminAddress, askStatus } from './status/ask.ts';
import { formatStatus } from './status/format.ts';
import { DEFAULT_CONFIG_FILE } from '../runtime/command-text.ts';

interface Options {
  readonly config?: string;
  readonly dir?: string;
  readonly json?: true;
}

/** `pgmm status` queries admin ports, and prints each node's view of itself, its peers and in-doubt transactions. */
export function statusCommand(print: (line: string) => void = console.log): Command {
  return new Command('status')
    .description('show the state, members, lag and in-doubt transactions of running nodes')
    .argument('[url...]', 'admin addresses such as http://10.0.0.1:6434, instead of --config or --dir')
    .option('--config <file>', `query the node of this configuration file (default: ${DEFAULT_CONFIG_FILE})`)
    .option('--dir <dir>', 'query all nodes of this playground')
    .option('--json', 'print one JSON object per node')
    .action(async (urls: string[], options: Options) => {
      const answers = await Promise.all(addresses(urls, options).map(ask));
      for (const { url, status, failure } of answers) {
        if (options.json) print(JSON.stringify({ url, ...(status ?? { failure }) }));
        else for (const line of status === undefined ? [`${url}: ${failure ?? ''}`] : formatStatus(status)) print(line);
      }
      if (answers.some(({ status }) => status === undefined)) process.exitCode = 1;
    });
}

function addresses(urls: readonly string[], { config, dir }: Options): string[] {
  if ([urls.length > 0, config !== undefined, dir !== undefined].filter(Boolean).length > 1)
    throw new InvalidArgumentError('Specify one of --config, --dir, or addresses.');
  if (urls.length === 0 && dir === undefined) return [adminAddress(loadConfig(config ?? DEFAULT_CONFIG_FILE))];
  if (dir === undefined) return [...urls];
  const { nodes, witnesses } = JSON.parse(readFileSync(join(dir, 'cluster.json'), 'utf8')) as Record<
    'nodes' | 'witnesses',
    { metrics: string }[]
  >;
  return [...nodes, ...witnesses].map(({ metrics }) => new URL('/', metrics).href);
}

async function ask(url: string): Promise<{ url: string; status?: ClusterStatus; failure?: string }> {
  try {
    return { url, status: await askStatus(url) };
  } catch (error) {
    return { url, failure: (error as Error).message };
  }
}
