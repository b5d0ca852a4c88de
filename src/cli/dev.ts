import { Command, InvalidArgumentError } from 'commander';
import { COMPONENTS, ask, askRunning } from './dev/control.ts';
import type { PlaygroundStatus, Request, Component } from './dev/control.ts';
import { demonstrate } from './dev/demo.ts';
import { DevError } from './dev/dev-error.ts';
import { PlaygroundDirectory, defaultDirectory, nodeIds } from './dev/directory.ts';
import { stopLeftovers, findLeftovers } from './dev/leftovers.ts';
import type { NodeCommand } from './dev/dev-node.ts';
import { Playground } from './dev/playground.ts';
import { poll } from './dev/poll.ts';
import { processInfo } from './dev/processes.ts';
import { runUser } from './dev/run-user.ts';

/** Receives the output and the errors of the `dev` commands. Tests supply their own implementation. */
interface DevIo {
  print(line: string): void;
  fail(error: unknown): void;
}

const PROCESS_IO: DevIo = {
  print: (line) => console.log(line),
  fail: (error) => {
    // Any error other than a DevError is a bug, so print its stack trace.
    console.error(error instanceof DevError ? `pgmm dev: ${error.message}` : error);
    process.exitCode = 1;
  },
};

interface DirOption {
  dir?: string;
}

interface UpOptions extends DirOption {
  nodes?: number;
  port?: number;
  witness?: true;
  followers?: number;
  referee?: string;
  postgresBin?: string;
  relays: boolean;
  localTemplate?: true;
  allowUntestedVersion?: true;
  router?: true;
  demo?: true;
}

/** `pgmm dev` runs a playground: a cluster on this machine for experiments and fault injection. */
export function devCommand(io = PROCESS_IO): Command {
  const dev = new Command('dev').description('run a playground cluster on this machine');

  withDir(dev.command('up'))
    .description('start N PostgreSQL servers and N proxies, and stay in the foreground until Ctrl-C')
    .option('--nodes <n>', 'number of nodes, 1 to 9 (default: as before, else 3)', integer)
    .option(
      '--port <first>',
      'first client port; all others are derived from it (default: as before, else 6001)',
      integer,
    )
    .option('--demo', 'then write and read the table pgmm_demo, kill node 3, and start it again')
    .option('--witness', 'add a witness as the third vote for --nodes 2')
    .option('--followers <n>', 'number of further nodes that only serve reads (default: as before, else 0)', integer)
    .option('--referee <url>', 'use a running Redis server as the third vote for --nodes 2')
    .option('--postgres-bin <dir>', 'programs of PostgreSQL, or "npm" (default: an installed one, else npm\'s)')
    .option('--allow-untested-version', 'accept an untested major version in --postgres-bin')
    .option('--router', 'also start a router, whose sessions outlive their node')
    .option('--no-relays', 'connect the nodes directly, which is faster but allows no partitions or delays')
    .option('--local-template', 'keep template1 outside the cluster; pg_dumpall then fails')
    .action(reportingErrors(io, (options: UpOptions) => up(io, options)));

  withDir(dev.command('status'))
    .description('list processes and ports')
    .option('--json', 'print JSON')
    .action(
      reportingErrors(io, async (options: DirOption & { json?: true }) => {
        const { status } = await ask(directoryOf(options), { command: 'status' });
        io.print(options.json === true ? JSON.stringify(status, null, 2) : describe(status));
      }),
    );

  nodeCommand(dev, io, 'kill', 'kill a node with SIGKILL');
  nodeCommand(dev, io, 'stop', 'shut a node down cleanly');
  nodeCommand(dev, io, 'start', 'start a killed or stopped node, and wait until it accepts connections');
  nodeCommand(dev, io, 'pause', 'suspend a node with SIGSTOP');
  nodeCommand(dev, io, 'resume', 'resume a suspended node');

  withDir(dev.command('slow'))
    .description('slow a node down by suspending it several times a second')
    .argument('<node>', 'id of the node', integer)
    .argument('<percent>', 'share of the time in which it runs; 100 removes the limit', percentage)
    .argument('[what]', COMPONENTS.join(', '), parseComponent, 'both')
    .action(
      reportingErrors(io, (node: number, percent: number, what: Component, options: DirOption) =>
        send(io, options, { command: 'slow', node, percent, what }),
      ),
    );
  withDir(dev.command('delay'))
    .description("delay a node's network traffic in each direction")
    .argument('<node>', 'id of the node', integer)
    .argument('<ms>', 'delay in milliseconds; 0 removes it', integer)
    .action(
      reportingErrors(io, async (node: number, milliseconds: number, options: DirOption) => {
        await send(io, options, { command: 'delay', node, milliseconds });
      }),
    );
  withDir(dev.command('partition'))
    .description('cut the network between groups of nodes, such as: partition 1 2,3')
    .argument('<groups...>', 'comma-separated node ids; a node in no group reaches all others')
    .option('--one-way', 'block only traffic from the first group to the second')
    .option('--reset', 'reset and refuse connections instead of holding back traffic')
    .action(
      reportingErrors(io, async (groups: string[], options: DirOption & { oneWay?: true; reset?: true }) => {
        const { oneWay = false, reset = false } = options;
        await send(io, options, { command: 'partition', groups: groups.map(nodeList), oneWay, reset });
      }),
    );

  withDir(dev.command('heal'))
    .description('remove partitions, delays and slowdowns, and deliver the traffic that was held back')
    .action(reportingErrors(io, (options: DirOption) => send(io, options, { command: 'heal' })));

  withDir(dev.command('down'))
    .description('stop all nodes and keep their data')
    .action(reportingErrors(io, (options: DirOption) => down(io, options)));

  return dev;
}

function withDir(command: Command): Command {
  return command.option('--dir <dir>', 'playground directory (default: ./pgmm-dev)');
}

function nodeCommand(dev: Command, io: DevIo, name: NodeCommand, description: string): void {
  withDir(dev.command(name))
    .description(description)
    .argument('<node>', 'id of the node', integer)
    .argument('[what]', COMPONENTS.join(', '), parseComponent, 'both')
    .action(
      reportingErrors(io, (node: number, what: Component, options: DirOption) =>
        send(io, options, { command: name, node, what }),
      ),
    );
}

/** Wraps a Commander action so that its errors are passed to `io.fail`. */
function reportingErrors<Args extends unknown[]>(io: DevIo, action: (...args: Args) => Promise<void>) {
  return async (...args: Args): Promise<void> => {
    try {
      await action(...args);
    } catch (error) {
      io.fail(error);
    }
  };
}

function directoryOf({ dir }: DirOption): PlaygroundDirectory {
  return new PlaygroundDirectory(dir ?? defaultDirectory(runUser()).path);
}

async function send(io: DevIo, options: DirOption, request: Request): Promise<void> {
  io.print((await ask(directoryOf(options), request)).text);
}

async function up(io: DevIo, options: UpOptions): Promise<void> {
  if (process.platform === 'win32')
    throw new DevError('the playground needs signals that Windows does not have: use WSL');
  const user = runUser();
  const usual = options.dir === undefined ? defaultDirectory(user) : undefined;
  if (usual?.elsewhere === true) {
    io.print(`user ${user?.name ?? ''} cannot access the current directory, so the playground is in ${usual.path}`);
  }
  const directory = new PlaygroundDirectory(options.dir ?? usual!.path);
  const playground = new Playground({
    directory,
    nodes: options.nodes,
    port: options.port,
    witness: options.witness,
    followers: options.followers,
    referee: options.referee,
    postgresBin: options.postgresBin,
    relays: options.relays,
    localTemplate: options.localTemplate,
    allowUntestedVersion: options.allowUntestedVersion,
    router: options.router,
    program: program(),
    proxyCommand: proxyCommand(),
    user,
    print: (line) => io.print(line),
  });
  let signalCount = 0;
  const onSignal = (): void => {
    signalCount += 1;
    if (signalCount > 1) playground.hurry();
    else playground.down().catch((error: unknown) => io.fail(error));
  };
  const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
  for (const signal of signals) process.on(signal, onSignal);
  try {
    await playground.up();
    if (options.demo === true && playground.status.phase === 'up')
      await demonstrate(directory, (line) => io.print(line), playground.stopping).catch((error: unknown) => {
        // A shutdown interrupts the demonstration. After a failure, the playground keeps running for an examination.
        if (!playground.stopping.aborted) io.fail(error);
      });
    if (playground.status.phase === 'up') io.print(welcome(playground.status, options.dir));
    await playground.ended;
  } finally {
    for (const signal of signals) process.off(signal, onSignal);
  }
}

/**
 * Returns the command line that starts a proxy: this same program, with the same Node.js options. The playground's
 * tests substitute a fake proxy through the environment.
 */
function proxyCommand(): string[] {
  const replaced = process.env['PGMM_DEV_PROXY_COMMAND'];
  if (replaced !== undefined) return JSON.parse(replaced) as string[];
  return [...program(), 'run'];
}

/** Returns the executable, the Node.js options and the script with which this process was started. */
function program(): string[] {
  return [process.execPath, ...process.execArgv, process.argv[1]];
}

async function down(io: DevIo, options: DirOption): Promise<void> {
  const directory = directoryOf(options);
  const reply = await askRunning(directory, { command: 'down' });
  if (reply?.ok === true) {
    await poll('the playground ends', () => processInfo(reply.status.pid) === undefined, { timeoutMs: 10_000 });
    io.print(reply.text);
    return;
  }
  if (reply !== undefined) throw new DevError(reply.error);
  const settings = directory.settings();
  const leftovers = findLeftovers(directory, settings === undefined ? [] : nodeIds(settings));
  if (leftovers.length === 0) throw new DevError(`no playground is running in ${directory.path}`);
  await stopLeftovers(leftovers);
  io.print(`stopped the processes of a killed playground: ${leftovers.map(({ name }) => name).join(', ')}`);
}

function welcome({ nodes, router }: PlaygroundStatus, dir: string | undefined): string {
  const where = dir === undefined ? '' : ` --dir ${dir}`;
  const count = nodes.filter(({ uri }) => uri !== null).length;
  return [
    '',
    `${count === 1 ? 'One node is' : `${count} nodes are`} up; what is committed on one is on all.`,
    ...nodes.map(({ id, uri, metrics }) =>
      uri === null
        ? `  node ${id}   a witness   metrics ${metrics}`
        : `  node ${id}   psql ${uri}   metrics ${metrics}`,
    ),
    ...(router === undefined ? [] : [`  router   psql ${router.uri}   metrics ${router.metrics}`]),
    '',
    `Stop with Ctrl-C here, or \`pgmm dev down${where}\` elsewhere. Try: pgmm dev kill 2${where}`,
  ].join('\n');
}

function describe({ phase, dir, partition, nodes, router }: PlaygroundStatus): string {
  const cut =
    partition === null
      ? 'none'
      : partition.groups.map((group) => group.join(',')).join(partition.oneWay ? ' → ' : ' | ') +
        (partition.reset ? ' (reset)' : '');
  return [
    `playground ${dir}: ${phase}, partition: ${cut}`,
    ...nodes.map(({ id, proxy, postgres, uri, metrics }) =>
      postgres === null
        ? `  node ${id}   witness ${proxy.padEnd(8)} ${metrics}`
        : `  node ${id}   proxy ${proxy.padEnd(8)} PostgreSQL ${postgres.padEnd(8)} ${uri ?? ''}   ${metrics}`,
    ),
    ...(router === undefined ? [] : [`  router   ${router.pid === null ? 'stopped' : 'running'}   ${router.uri}`]),
  ].join('\n');
}

function integer(text: string): number {
  if (!/^\d+$/.test(text)) throw new InvalidArgumentError('it must be a whole number');
  return Number(text);
}

function percentage(text: string): number {
  const percent = integer(text);
  if (percent < 1 || percent > 100) throw new InvalidArgumentError('it must be between 1 and 100');
  return percent;
}

function nodeList(text: string): number[] {
  if (!/^\d+(,\d+)*$/.test(text)) throw new DevError(`"${text}" is not a list of node numbers such as 2,3`);
  return text.split(',').map(Number);
}

function parseComponent(text: string): Component {
  const what = COMPONENTS.find((known) => known === text);
  if (what === undefined) throw new InvalidArgumentError(`it must be one of ${COMPONENTS.join(', ')}`);
  return what;
}
