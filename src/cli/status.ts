import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Command, InvalidArgumentError } from 'commander';
import { diagnose } from '../admin/diagnosis/diagnose.ts';
import type { Finding } from '../admin/diagnosis/finding.ts';
import type { StatusAnswer } from '../admin/status.ts';
import { PlaygroundDirectory } from './dev/directory.ts';
import { ConfigError, loadConfig } from '../config/load.ts';
import { adminAddress, askStatus } from './status/ask.ts';
import { formatFinding, formatStatus } from './status/format.ts';
import { DEFAULT_CONFIG_FILE } from '../runtime/command-text.ts';

interface Options {
  readonly config?: string;
  readonly dir?: string;
  readonly json?: true;
}

interface Target {
  readonly url: string;
  /** The node's configuration, if the node is on this machine. */
  readonly file?: string;
}

type Listed = readonly { readonly id: number; readonly metrics: string }[];

interface Playground {
  readonly nodes: Listed;
  readonly witnesses: Listed;
  readonly followers?: Listed;
}

interface Answer {
  readonly url: string;
  readonly status?: StatusAnswer;
  readonly failure?: string;
  readonly findings: readonly Finding[];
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
      const answers = await Promise.all(targets(urls, options).map(ask));
      for (const { url, status, failure, findings } of answers) {
        if (options.json) print(JSON.stringify({ url, ...(status ?? { failure }), findings }));
        else if (status !== undefined) for (const line of formatStatus(status)) print(line);
        else for (const line of [`${url}: ${failure ?? ''}`, ...findings.flatMap(formatFinding)]) print(line);
      }
      if (answers.some(({ status }) => status === undefined)) process.exitCode = 1;
    });
}

function targets(urls: readonly string[], { config, dir }: Options): Target[] {
  if ([urls.length > 0, config !== undefined, dir !== undefined].filter(Boolean).length > 1)
    throw new InvalidArgumentError('Specify one of --config, --dir, or addresses.');
  const file = config ?? DEFAULT_CONFIG_FILE;
  if (urls.length === 0 && dir === undefined) return [{ url: adminAddress(loadConfig(file)), file }];
  if (dir === undefined) return urls.map((url) => ({ url }));
  const {
    nodes,
    witnesses,
    followers = [],
  } = JSON.parse(readFileSync(join(dir, 'cluster.json'), 'utf8')) as Playground;
  const directory = new PlaygroundDirectory(dir);
  return [...nodes, ...witnesses, ...followers].map(({ id, metrics }) => ({
    url: new URL('/', metrics).href,
    file: directory.node(id).config,
  }));
}

async function ask({ url, file }: Target): Promise<Answer> {
  try {
    const status = await askStatus(url);
    return { url, status, findings: status.findings };
  } catch (error) {
    const failure = (error as Error).message;
    return file === undefined ? { url, failure, findings: [] } : await explainSilence(url, failure, file);
  }
}

async function explainSilence(url: string, failure: string, file: string): Promise<Answer> {
  // The checks load much of the proxy, which would slow down every other use of this command.
  const { examineProxy } = await import('./status/proxy-down.ts');
  try {
    return { url, failure, findings: diagnose(await examineProxy(loadConfig(file), file)) };
  } catch (error) {
    // One invalid file must not hide the other nodes of a playground.
    if (!(error instanceof ConfigError)) throw error;
    return { url, failure: `${failure}; ${error.message}`, findings: [] };
  }
}
