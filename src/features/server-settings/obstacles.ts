/** Finds the values that PostgreSQL's own ALTER SYSTEM accepts, but with which the server or its proxy cannot run. */
import {
  allowsOwnPlugin,
  elementsOf,
  isOff,
  numberOf,
  sizeOf,
  type ServerSettings,
} from '../../postgres/server-settings.ts';

export interface Obstacle {
  readonly detail: string;
  readonly hint?: string;
}

/** What the proxy needs of its server, and what the server has in use. */
export interface Needs {
  readonly preparedTransactions: number;
  readonly walSenders: number;
  readonly replicationSlots: number;
  readonly replicationOrigins: number;
  readonly connections: number;
  /** In bytes. */
  readonly retainedWal: number;
}

/** The facts about a server's machine. Sizes are in bytes, and Infinity if they are unknown. */
export interface Machine {
  readonly memory: number;
  readonly hugePages: number;
  /** `directory` is the place of a name that has none. By default, it is dynamic_library_path. */
  hasLibrary(name: string, directory?: string): Promise<boolean>;
}

/** A complete set of values. A setting that the server lacks, or an invalid number, is no obstacle. */
export class Values {
  readonly #known: ServerSettings['known'];
  readonly #find: (name: string) => string | null | undefined;

  private constructor(known: ServerSettings['known'], find: (name: string) => string | null | undefined) {
    this.#known = known;
    this.#find = find;
  }

  static running({ known }: ServerSettings): Values {
    return new Values(known, (name) => known.get(name)?.resetValue);
  }

  /** Returns the values with which the server would start if postgresql.auto.conf had the values in `stored`. */
  static atStart({ known, configured }: ServerSettings, stored: ReadonlyMap<string, string>): Values {
    return new Values(known, (name) => {
      const { source, context, resetValue, bootValue } = known.get(name) ?? {};
      if (source === 'command line' || context === 'internal') return resetValue;
      return stored.get(name) ?? configured.get(name) ?? bootValue;
    });
  }

  has(name: string): boolean {
    return this.#known.has(name);
  }

  text(name: string): string {
    return (this.has(name) ? this.#find(name) : undefined) ?? '';
  }

  /** Returns a count, bytes or milliseconds. The result is 0 for a setting that the server lacks. */
  number(name: string): number {
    const setting = this.#known.get(name);
    return setting === undefined ? 0 : numberOf(setting, this.text(name)) * sizeOf(setting.unit);
  }

  sum(names: string): number {
    return names.split(/\s+/).reduce((sum, name) => sum + Math.max(0, this.number(name)), 0);
  }
}

const megabytes = (bytes: number): string => `${Math.ceil(bytes / 2 ** 20)}MB`;

const when = (condition: boolean, detail: string, hint?: string): Obstacle[] =>
  condition ? [{ detail, ...(hint !== undefined && { hint }) }] : [];

function ofProxy(values: Values, needs: Needs): Obstacle[] {
  const atLeast = (name: string, least: number): Obstacle[] =>
    when(values.number(name) < least, `${name} would be ${values.text(name)}, but pgmm needs at least ${least}.`);
  const hasOwnLimit = values.has('max_active_replication_origins');
  const [level, plugins] = [values.text('wal_level'), values.text('output_plugin_libraries')];
  const keptWal = values.number('max_slot_wal_keep_size');
  return [
    ...when(
      /^(?:minimal|replica|archive|hot_standby)$/i.test(level),
      `wal_level would be ${level}, but pgmm needs logical.`,
    ),
    ...atLeast('max_prepared_transactions', needs.preparedTransactions),
    ...atLeast('max_wal_senders', needs.walSenders),
    ...atLeast('max_replication_slots', Math.max(needs.replicationSlots, hasOwnLimit ? 0 : needs.replicationOrigins)),
    ...(hasOwnLimit ? atLeast('max_active_replication_origins', needs.replicationOrigins) : []),
    ...atLeast(
      'max_connections',
      needs.connections + values.sum('superuser_reserved_connections reserved_connections'),
    ),
    ...when(isOff(values.text('event_triggers')), 'pgmm needs event_triggers to replicate schema changes.'),
    ...when(
      values.has('output_plugin_libraries') && !allowsOwnPlugin(plugins),
      `output_plugin_libraries would be ${plugins}, but pgmm needs pgoutput.`,
      'Add pgoutput to the list, and quote each element separately.',
    ),
    ...when(
      values.number('idle_replication_slot_timeout') > 0,
      `With idle_replication_slot_timeout ${values.text('idle_replication_slot_timeout')}, PostgreSQL would remove ` +
        'WAL that absent nodes need.',
    ),
    ...when(
      keptWal >= 0 && keptWal < needs.retainedWal,
      `max_slot_wal_keep_size would be ${megabytes(keptWal)}, but pgmm retains up to ${megabytes(needs.retainedWal)}.`,
      'Lower retention.wal in the configuration of each proxy first.',
    ),
  ];
}

/** MAX_BACKENDS in PostgreSQL's source. */
const MOST_PROCESSES = 2 ** 18 - 1;
/** The bytes of shared memory for an entry of the lock tables and for a process, rounded down. */
const [LOCK_SIZE, PROCESS_SIZE] = [270, 5000];

const BUFFERS = `shared_buffers wal_buffers min_dynamic_shared_memory commit_timestamp_buffers multixact_member_buffers
  multixact_offset_buffers notify_buffers serializable_buffers subtransaction_buffers transaction_buffers`;

function ofResources(values: Values, { memory, hugePages }: Machine): Obstacle[] {
  const vacuums = values.has('autovacuum_worker_slots') ? 'autovacuum_worker_slots' : 'autovacuum_max_workers';
  const processes = values.sum(`max_connections max_worker_processes max_wal_senders ${vacuums}`) + 2;
  const locks =
    (processes + values.number('max_prepared_transactions')) *
    values.sum('max_locks_per_transaction max_pred_locks_per_transaction');
  const shared =
    values.sum(BUFFERS) + locks * LOCK_SIZE + processes * (PROCESS_SIZE + values.number('track_activity_query_size'));
  const needed = `The server would need at least ${megabytes(shared)} of shared memory`;
  const wantsHugePages = /^(?:on|true|yes|1)$/i.test(values.text('huge_pages'));
  return [
    ...when(shared > memory, `${needed}, but its machine has ${megabytes(memory)}.`),
    ...when(wantsHugePages && shared > hugePages, `${needed}, but has ${megabytes(hugePages)} of huge pages.`),
    ...when(processes > MOST_PROCESSES, `The server would not start with a limit of ${processes} processes.`),
  ];
}

function ofCombinations(values: Values): Obstacle[] {
  const least = 2 * values.number('wal_segment_size');
  const [oldest, newest] = ['min', 'max'].map((end) => values.text(`ssl_${end}_protocol_version`).toLowerCase());
  return [
    ...['min_wal_size', 'max_wal_size'].flatMap((name) =>
      when(
        values.number(name) < least,
        `The server would not start with ${name} ${values.text(name)}, which is less than twice wal_segment_size.`,
      ),
    ),
    ...when(
      newest.startsWith('tlsv') && oldest > newest,
      'ssl_min_protocol_version would be higher than ssl_max_protocol_version, so TLS could not start.',
    ),
    ...when(
      values.has('log_filename') && !/^[^/]+$/.test(values.text('log_filename')),
      `The server might not be able to create the log file "${values.text('log_filename')}".`,
      'Use a name without a directory.',
    ),
  ];
}

/** Without a library of the first list the server does not start, and without one of the others no session does. */
const PRELOADS = [
  ['shared_preload_libraries', undefined],
  ['session_preload_libraries', undefined],
  ['local_preload_libraries', '$libdir/plugins'],
] as const;

function hintFor(library: string): string {
  if (library === '') return 'To empty the list, use ALTER SYSTEM RESET.';
  return library.includes(',') ? 'Quote each element of the list separately.' : 'Install it on every node first.';
}

async function ofLibraries(values: Values, machine: Machine): Promise<Obstacle[]> {
  const found: Obstacle[] = [];
  for (const [name, directory] of PRELOADS)
    for (const library of elementsOf(values.text(name))) {
      if (await machine.hasLibrary(library, directory)) continue;
      found.push({ detail: `The server has no library "${library}" for ${name}.`, hint: hintFor(library) });
    }
  return found;
}

/** Returns the obstacles that `after` has and `before` has not, so that a server with a fault can still be changed. */
export async function newObstacles(before: Values, after: Values, needs: Needs, machine: Machine): Promise<Obstacle[]> {
  const find = async (values: Values): Promise<Obstacle[]> => [
    ...ofProxy(values, needs),
    ...ofResources(values, machine),
    ...ofCombinations(values),
    ...(await ofLibraries(values, machine)),
  ];
  const old = new Set((await find(before)).map(({ detail }) => detail));
  return (await find(after)).filter(({ detail }) => !old.has(detail));
}
