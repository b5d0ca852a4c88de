/**
 * `npm run bench`: one PostgreSQL and a cluster, measured in turn on the same machine. See
 * docs/internals/benchmarks.md.
 */
import { execFileSync } from 'node:child_process';
import { Command, InvalidArgumentError, Option } from 'commander';
import { TRANSACTION_NAMES } from '../test/support/costs.ts';
import { BLOCK_NAMES } from './blocks.ts';
import { catchUp } from './catch-up.ts';
import type { CatchUpOptions } from './catch-up.ts';
import { compare } from './compare.ts';
import { contention } from './contention.ts';
import type { ContentionOptions } from './contention.ts';
import { costs, type CostsOptions } from './costs.ts';
import { failover } from './failover.ts';
import type { FailoverOptions } from './failover.ts';
import { followers, type FollowersOptions } from './followers.ts';
import { loading, LOADING_NAMES } from './loading.ts';
import { locks } from './locks.ts';
import { migrate } from './migrate.ts';
import type { MigrateOptions } from './migrate.ts';
import { operations, type OperationsOptions } from './operations/operations.ts';
import { BenchError } from './pgbench.ts';
import { pooler, POOLER_PARTS } from './pooler.ts';
import type { PairOptions, PoolerOptions } from './pooler.ts';
import { router } from './router.ts';
import { profile } from './profile.ts';
import { BATCH_NAMES } from './sizes/batch.ts';
import { SIZE_NAMES, sizes } from './sizes/sizes.ts';
import type { SizesOptions } from './sizes/sizes.ts';
import { sysbench } from './sysbench.ts';
import type { SysbenchOptions } from './sysbench.ts';
import { FAULTS, faults, type FaultsOptions } from './faults/faults.ts';
import { SYSTEMS } from './faults/systems.ts';
import { ROOT } from './targets.ts';
import { trips } from './trips.ts';
import type { TripsOptions } from './trips.ts';
import { versus } from './versus.ts';
import type { VersusOptions } from './versus.ts';
import { WORKLOAD_NAMES } from './workloads.ts';
import type { WorkloadName } from './workloads.ts';

// Measure the product's default. One node of a test cluster would audit every commit.
process.env['PGMM_WAL_AUDIT'] ??= 'auto';

const DEFAULT_WORKLOADS: WorkloadName[] = ['select', 'select-prepared', 'simple-update', 'insert', 'update', 'tpcb'];
const CONTENDED_WORKLOADS = ['tpcb', 'for-update', 'queue', 'simple-update', ...BLOCK_NAMES] as const;
/** The settings of `--quick`, a smoke test whose figures are not reliable. */
const QUICK = { clients: [1, 8], seconds: 2, repeats: 1, scale: 1, warmUp: 2 };

interface Flags {
  readonly clients: number[];
  readonly seconds: number;
  readonly repeats: number;
  readonly scale: number;
  readonly nodes: number;
  readonly maxTries: number;
  readonly warmUp: number;
  readonly workloads?: WorkloadName[];
  readonly json?: string;
  readonly markdown?: string;
  readonly plot?: string;
  readonly baselines?: true;
  readonly slowDisk?: number;
  readonly applySessions?: number;
  readonly workers?: number;
  readonly quick?: true;
}

interface CommonFlags {
  readonly pgbench?: string;
  readonly postgresBin?: string;
  /** Commander's name for `--no-build`. */
  readonly build: boolean;
}

type VersusFlags = Omit<VersusOptions, 'checkout' | 'workload'>;

interface LoadingFlags {
  readonly rows: number;
  readonly repeats: number;
  readonly nodes: number;
  readonly slowNetwork?: number;
  readonly versus?: string;
}

interface ProfileFlags {
  readonly clients: number;
  readonly seconds: number;
  readonly scale: number;
  readonly nodes: number;
  readonly node: number;
  readonly warmUp: number;
  readonly top: number;
  readonly output?: string;
}

function common(command: Command): Command {
  return command
    .option('--pgbench <program>', 'which pgbench (default: the one on PATH)')
    .option('--postgres-bin <dir>', 'programs of an installed PostgreSQL (default: the one from npm)')
    .option('--no-build', 'measure dist/ as it is');
}

function benchCommand(): Command {
  return common(new Command('compare'))
    .description('plain PostgreSQL and the cluster in turn: tps, latency, processor time, ratios')
    .argument('[workloads...]', `of ${WORKLOAD_NAMES.join(', ')}; insert:32 has its own number of clients`)
    .option('--workloads <list>', 'the same as an option', workloadList)
    .option('--clients <list>', 'numbers of clients', integerList, [1, 8, 32])
    .option('--seconds <n>', 'length of one run', integer, 5)
    .option('--repeats <n>', 'runs of each kind; the median counts', integer, 3)
    .option('--scale <n>', "pgbench's scale: 100,000 rows each", integer, 10)
    .option('--nodes <n>', 'size of the cluster', integer, 3)
    .option('--max-tries <n>', 'how often a transaction is tried that lost a conflict', integer, 100)
    .option('--warm-up <n>', 'seconds of work before anything is measured', integer, 20)
    .option('--quick', 'short runs at a small scale, to see that all works')
    .option('--baselines', 'also one server with prepared transactions, and one with synchronous standbys')
    .option('--slow-disk <ms>', 'make every flush of servers and proxies so much longer (needs cc)', integer)
    .option('--apply-sessions <n>', 'apply.sessions (default: that of the proxy)', integer)
    .option('--workers <n>', 'session.workers (default: none)', integer)
    .option('--plot <file>', 'draw where the time of a write goes (*.svg)')
    .option('--json <file>', 'write all that was measured')
    .option('--markdown <file>', 'write the tables, between the marks of a file that has them')
    .action(async (names: string[], flags: Flags & CommonFlags, command: Command) => {
      if (flags.build) build();
      const options = { ...flags, ...(flags.quick === true ? unlessGiven(command, QUICK) : {}) };
      const chosen = [...names, ...(flags.workloads ?? [])];
      const workloads = (chosen.length > 0 ? chosen : DEFAULT_WORKLOADS).map((text) => {
        const [name, ...clients] = text.split(':');
        return { name: workloadName(name), clients: clients.length > 0 ? clients.map(integer) : options.clients };
      });
      await compare({ ...options, workloads });
    });
}

function profileCommand(): Command {
  return common(new Command('profile'))
    .description('where one proxy of the cluster spends its processor time')
    .argument('[workload]', 'what to run', workloadName, 'update')
    .option('--clients <n>', 'number of clients, all on node 1', integer, 32)
    .option('--seconds <n>', 'how long to look', integer, 10)
    .option('--scale <n>', "pgbench's scale", integer, 10)
    .option('--nodes <n>', 'size of the cluster', integer, 3)
    .option('--node <n>', 'whose proxy', integer, 1)
    .option('--warm-up <n>', 'seconds of work before the profile begins', integer, 20)
    .option('--top <n>', 'so many functions', integer, 30)
    .option('--output <file>', 'keep the profile, for the browser (*.cpuprofile)')
    .action(async (name: WorkloadName, flags: ProfileFlags & CommonFlags) => {
      if (flags.build) build();
      await profile({ ...flags, workload: name });
    });
}

function routerCommand(): Command {
  return common(new Command('router'))
    .description('reads and writes through a router and through HAProxy in turn')
    .option('--clients <list>', 'numbers of clients', integerList, [1, 16])
    .option('--seconds <n>', 'length of one run', integer, 2)
    .option('--repeats <n>', 'runs of each kind; the median counts', integer, 5)
    .option('--scale <n>', "pgbench's scale", integer, 2)
    .option('--warm-up <n>', 'seconds of each workload before it is measured', integer, 5)
    .action(async (flags: PairOptions & CommonFlags) => {
      if (flags.build) build();
      await router(flags);
    });
}

function loadingCommand(): Command {
  return common(new Command('loading'))
    .description("one client's bulk work on plain PostgreSQL and on the cluster in turn: seconds and ratios")
    .argument('[works...]', `of ${LOADING_NAMES.join(', ')}`)
    .option('--rows <n>', 'rows of the large works', integer, 1_000_000)
    .option('--repeats <n>', 'runs of each; the median counts', integer, 3)
    .option('--nodes <n>', 'size of the cluster', integer, 3)
    .option('--slow-network <ms>', 'make every round trip between nodes so much longer (needs cc)', integer)
    .option('--versus <checkout>', 'also on a cluster of another commit, installed and built')
    .action(async (names: string[], flags: LoadingFlags & CommonFlags) => {
      if (flags.build) build();
      const works = names.map((name) => oneOf(LOADING_NAMES, name));
      await loading({ ...flags, works: works.length > 0 ? works : LOADING_NAMES });
    });
}

function operationsCommand(): Command {
  return common(new Command('operations'))
    .description('seventy ordinary tasks of one client, on plain PostgreSQL and on the cluster in turn')
    .argument('[pattern]', 'a regular expression that selects them by name', '')
    .option('--size <n>', 'multiply the amounts of data by this', integer, 1)
    .option('--repeats <n>', 'runs of each; the median counts', integer, 3)
    .option('--extended', 'use the extended query protocol')
    .option('--router', 'connect through a router')
    .option('--versus <checkout>', 'also on a cluster of another commit, installed and built')
    .action(async (pattern: string, flags: Omit<OperationsOptions, 'pattern'> & CommonFlags) => {
      if (flags.build) build();
      await operations({ ...flags, pattern: new RegExp(pattern) });
    });
}

function locksCommand(): Command {
  return new Command('locks')
    .description('time and memory for listing the row locks of large transactions')
    .option('--postgres-bin <dir>', 'programs of an installed PostgreSQL (default: the one from npm)')
    .action(({ postgresBin }: Pick<CommonFlags, 'postgresBin'>) => locks(postgresBin));
}

function poolerCommand(): Command {
  return common(new Command('pooler'))
    .description('queries beside pgbouncer, large results beside no proxy, and the memory of idle clients')
    .argument('[parts...]', `of ${POOLER_PARTS.join(', ')}`)
    .option('--clients <list>', 'numbers of clients', integerList, [1, 8, 32])
    .option('--seconds <n>', 'length of one run', integer, 3)
    .option('--repeats <n>', 'pairs of each kind; the median counts', integer, 5)
    .option('--scale <n>', "pgbench's scale: 100,000 rows each", integer, 10)
    .option('--nodes <n>', 'size of the cluster', integer, 3)
    .option('--warm-up <n>', 'seconds of work before anything is measured', integer, 15)
    .option('--idle-clients <n>', 'how many stay connected', integer, 5000)
    .option('--workers <n>', 'session.workers (default: none)', Number)
    .option('--pgbouncer <program>', 'which pgbouncer', 'pgbouncer')
    .action(async (names: string[], flags: Omit<PoolerOptions, 'parts'> & CommonFlags) => {
      if (flags.build) build();
      const parts = names.map((name) => oneOf(POOLER_PARTS, name));
      await pooler({ ...flags, parts: parts.length > 0 ? parts : POOLER_PARTS });
    });
}

function versusCommand(): Command {
  return common(new Command('versus'))
    .description("this build's cluster and that of another commit in turn, with clients on all nodes: tps and retries")
    .argument('<checkout>', 'a directory with that commit, installed and built')
    .argument('[workload]', 'what to run', workloadName, 'tpcb')
    .option('--clients <list>', 'numbers of clients', integerList, [6, 24])
    .option('--seconds <n>', 'length of one run', integer, 4)
    .option('--repeats <n>', 'pairs of each kind; the median counts', integer, 5)
    .option('--scale <n>', "pgbench's scale", integer, 10)
    .option('--warm-up <n>', 'seconds of work before anything is measured', integer, 15)
    .action(async (checkout: string, name: WorkloadName, flags: VersusFlags & CommonFlags) => {
      if (flags.build) build();
      await versus({ ...flags, checkout, workload: name });
    });
}

function contentionCommand(): Command {
  return common(new Command('contention'))
    .description('transaction blocks without retries, on one node and on all, with and without the write lease')
    .argument('[workloads...]', `default: ${CONTENDED_WORKLOADS.join(', ')}`)
    .option('--clients <n>', 'number of clients', integer, 24)
    .option('--seconds <n>', 'length of one run', integer, 4)
    .option('--repeats <n>', 'runs of each kind; the median counts', integer, 3)
    .option('--scale <n>', "pgbench's scale", integer, 10)
    .option('--warm-up <n>', 'seconds of work before anything is measured', integer, 15)
    .option('--lease-only', 'leave out the runs without the write lease')
    .option('--versus <checkout>', 'compare with another build instead, with clients on all nodes')
    .action(async (names: string[], flags: Omit<ContentionOptions, 'workloads'> & CommonFlags) => {
      if (flags.build) build();
      const workloads = names.map((name) => oneOf([...WORKLOAD_NAMES, ...BLOCK_NAMES], name));
      await contention({ ...flags, workloads: workloads.length > 0 ? workloads : CONTENDED_WORKLOADS });
    });
}

function catchUpCommand(): Command {
  return common(new Command('catch-up'))
    .description('how quickly a node that returns has the writes that it missed')
    .option('--clients <n>', 'number of clients, all on node 1', integer, 32)
    .option('--seconds <n>', 'how long the node is away', integer, 30)
    .option('--repeats <n>', 'how often; the median counts', integer, 3)
    .option('--scale <n>', "pgbench's scale", integer, 10)
    .action(async (flags: CatchUpOptions & CommonFlags) => {
      if (flags.build) build();
      await catchUp(flags);
    });
}

function followersCommand(): Command {
  return common(new Command('followers'))
    .description("the members' writes with and without a follower, and the follower's lag")
    .option('--clients <n>', 'number of clients, all on node 1', integer, 32)
    .option('--seconds <n>', 'the length of each run', integer, 10)
    .option('--repeats <n>', 'how often; the median counts', integer, 3)
    .option('--scale <n>', "pgbench's scale", integer, 10)
    .action(async (flags: FollowersOptions & CommonFlags) => {
      if (flags.build) build();
      await followers(flags);
    });
}

function failoverCommand(): Command {
  return common(new Command('failover'))
    .description("the longest write on the other nodes while one node's proxy and PostgreSQL are killed")
    .argument('[workload]', 'what to run', workloadName, 'update')
    .option('--clients <n>', 'number of clients, on the other two nodes', integer, 8)
    .option('--repeats <n>', 'how often the leader is killed, and how often another member', integer, 5)
    .option('--scale <n>', "pgbench's scale", integer, 2)
    .action(async (name: WorkloadName, flags: Omit<FailoverOptions, 'workload'> & CommonFlags) => {
      if (flags.build) build();
      await failover({ ...flags, workload: name });
    });
}

function faultsCommand(): Command {
  const some = (flag: string, all: object): Option =>
    new Option(`--${flag} <names...>`, `the ${flag} to run`).choices(Object.keys(all)).default(Object.keys(all), 'all');
  return new Command('faults')
    .description(
      'the writes of clients while one node is slow (needs postgresql-15, patroni, etcd-server, python3-etcd, cc)',
    )
    .addOption(some('systems', SYSTEMS))
    .addOption(some('faults', FAULTS))
    .option('--seconds <n>', 'length of a fault, unless writes have stopped', integer, 15)
    .option('--exclude-early', 'set member.exclude_early')
    .option('--plot <file>', 'write the latencies over time as SVG')
    .option('--json <file>', 'write the time and duration of every write')
    .option('--no-build', 'measure dist/ as it is')
    .action(async (flags: FaultsOptions & CommonFlags) => {
      if (flags.build) build();
      await faults(flags);
    });
}

function sysbenchCommand(): Command {
  return common(new Command('sysbench'))
    .description('sysbench on one server, on synchronous standbys and on the cluster in turn')
    .option('--galera', 'also on MariaDB, alone and with Galera (needs mariadb-server, galera-4 and rsync)')
    .option('--pgpool', 'also on pgpool-II in snapshot isolation mode (needs pgpool2)')
    .option('--latency <ms>', 'add this to each flush, and to each round trip between nodes (needs cc)', integer)
    .option('--versus <checkout>', 'also on a cluster of another commit, installed and built')
    .option('--seconds <n>', 'length of one run', integer, 3)
    .option('--repeats <n>', 'runs of each kind; the median counts', integer, 5)
    .option('--warm-up <n>', 'seconds of work on each before anything is measured', integer, 10)
    .action(async (flags: SysbenchOptions & CommonFlags) => {
      if (flags.build) build();
      await sysbench(flags);
    });
}

function costsCommand(): Command {
  return common(new Command('costs'))
    .description('the round trips, flushes, messages, statements and allocated bytes of a transaction (needs cc)')
    .argument('[transactions...]', `of ${TRANSACTION_NAMES.join(', ')}`)
    .option('--delay <ms>', 'what a round trip or a flush is made to take', integer, 60)
    .option('--repeats <n>', 'timed runs of each kind; the median counts', integer, 5)
    .action(async (names: string[], flags: CostsOptions & CommonFlags) => {
      const chosen = names.map((name) => oneOf(TRANSACTION_NAMES, name));
      if (flags.build) build();
      await costs(chosen.length > 0 ? chosen : TRANSACTION_NAMES, flags);
    });
}

function tripsCommand(): Command {
  return common(new Command('trips'))
    .description('the one-way trips between nodes that a commit waits for, on the leader and on another member')
    .option('--delay <ms>', 'what each trip is made to take', integer, 100)
    .option('--seconds <n>', 'length of one run', integer, 4)
    .action(async (flags: TripsOptions & CommonFlags) => {
      if (flags.build) build();
      await trips(flags);
    });
}

function migrateCommand(): Command {
  return common(new Command('migrate'))
    .description("an application's migrations in an empty database, on plain PostgreSQL and on the cluster in turn")
    .argument('<command>', 'a shell command that connects as PGHOST, PGPORT, PGUSER and PGDATABASE say')
    .option('--repeats <n>', 'pairs of runs; the median counts', integer, 5)
    .action(async (command: string, flags: Omit<MigrateOptions, 'command'> & CommonFlags) => {
      if (flags.build) build();
      await migrate({ ...flags, command });
    });
}

function sizesCommand(): Command {
  const batchList = (text: string): string[] => text.split(',').map((name) => oneOf(BATCH_NAMES, name));
  return common(new Command('sizes'))
    .description('small blocks beside a batch, a large schema or many databases, and the blocks of applications')
    .argument('[workloads...]', `of ${SIZE_NAMES.join(', ')}`)
    .option('--rows <n>', 'rows of a batch', integer, 1_000_000)
    .option('--batches <list>', 'statements that change those rows', batchList, BATCH_NAMES)
    .option('--tables <list>', 'sizes of the schema, in ascending order', integerList, [100, 3000])
    .option('--databases <n>', 'number of little-used databases', integer, 20)
    .option('--seconds <n>', 'length of one run', integer, 2)
    .option('--repeats <n>', 'runs of each kind, except batches; the median counts', integer, 5)
    .option('--warm-up <n>', 'seconds of work before anything is measured', integer, 12)
    .option('--checkout <dir>', 'measure another commit, installed and built')
    .option('--slow-disk <ms>', 'make every flush of servers and proxies so much longer (needs cc)', integer)
    .option('--slow-network <ms>', 'make every round trip between nodes so much longer (needs cc)', integer)
    .action(async (names: string[], flags: SizesOptions & CommonFlags) => {
      const chosen = names.map((name) => oneOf(SIZE_NAMES, name));
      if (flags.build) build();
      for (const name of chosen.length > 0 ? chosen : SIZE_NAMES) await sizes(name, flags);
    });
}

/** Returns the settings that were not given on the command line. */
function unlessGiven<T extends object>(command: Command, settings: T): Partial<T> {
  const isGiven = (name: string): boolean => command.getOptionValueSource(name) === 'cli';
  return Object.fromEntries(Object.entries(settings).filter(([name]) => !isGiven(name))) as Partial<T>;
}

function build(): void {
  try {
    execFileSync('npm', ['run', '--silent', 'build'], { cwd: ROOT, stdio: ['ignore', 'inherit', 'inherit'] });
  } catch {
    throw new BenchError('the build fails, so there is nothing to measure (--no-build measures what is in dist/)');
  }
}

function integer(text: string): number {
  if (!/^[1-9]\d*$/.test(text)) throw new InvalidArgumentError('it must be a whole number above 0');
  return Number(text);
}

function integerList(text: string): number[] {
  return text.split(',').map(integer);
}

const workloadName = (text: string): WorkloadName => oneOf(WORKLOAD_NAMES, text);

function oneOf<T extends string>(names: readonly T[], text: string): T {
  const name = names.find((known) => known === text);
  if (name === undefined) throw new InvalidArgumentError(`it must be one of ${names.join(', ')}`);
  return name;
}

function workloadList(text: string): WorkloadName[] {
  return text.split(',').map(workloadName);
}

const program = new Command('bench')
  .addCommand(benchCommand(), { isDefault: true })
  .addCommand(catchUpCommand())
  .addCommand(contentionCommand())
  .addCommand(costsCommand())
  .addCommand(failoverCommand())
  .addCommand(faultsCommand())
  .addCommand(followersCommand())
  .addCommand(loadingCommand())
  .addCommand(locksCommand())
  .addCommand(migrateCommand())
  .addCommand(operationsCommand())
  .addCommand(poolerCommand())
  .addCommand(routerCommand())
  .addCommand(profileCommand())
  .addCommand(sizesCommand())
  .addCommand(sysbenchCommand())
  .addCommand(tripsCommand())
  .addCommand(versusCommand());
try {
  await program.parseAsync();
} catch (error) {
  const known = error instanceof BenchError || error instanceof InvalidArgumentError;
  console.error(known ? error.message : error);
  process.exitCode = 1;
}
