import { isDeepStrictEqual } from 'node:util';
import { isWitness, type Config } from './schema.ts';
import { settingSchemas } from './shape.ts';
import { placeOf, settingValue } from './setting-values.ts';

/** Settings by their full names, with their values as JSON. */
type Texts = Readonly<Record<string, string>>;

/** Returns the value that a node runs with while its file differs from the log. */
type Rule = (file: never, recorded: never) => unknown;

type Names = readonly string[];

const RECORDED = (_: unknown, recorded: unknown): unknown => recorded;
const OWN = (file: unknown): unknown => file;
const clusterWide = (file: string, recorded: string): string => (file === 'cluster' ? file : recorded);
const union = (file: Names = [], recorded: Names = []): Names => [...new Set([...recorded, ...file])];

/**
 * The settings that the decision log records. A value that keeps every promise of the recorded one applies as soon as
 * the file has it. When the last file changes, no node thus has to tighten anything under running transactions.
 */
const RULES: Readonly<Record<string, Rule>> = {
  databases: union,
  'referee.url': OWN,
  'heartbeat.timeout': Math.max,
  'election.follow_writer': RECORDED,
  'member.exclude_impaired': RECORDED,
  'member.exclude_early': (file: boolean, recorded: boolean) => file && recorded,
  'member.slow_threshold': RECORDED,
  advisory_locks: clusterWide,
  type_oids: clusterWide,
  'sequences.ordered': (file: boolean, recorded: boolean) => file || recorded,
  'sequences.strict': union,
  'sequences.stride': OWN,
};

export const RECORDED_SETTINGS = Object.keys(RULES);

/** The settings whose running value can differ from the file's. `sequences.strict` needs the lease. */
const MANAGED = [...RECORDED_SETTINGS.filter((name) => RULES[name] !== OWN), 'lease.enabled'];

/** Returns a text that is equal for equivalent values, and contains no secret. */
function toText(name: string, value: unknown): string {
  if (value === undefined) return 'null';
  if (name === 'referee.url') {
    const { hostname, port, pathname } = new URL(value as string);
    return JSON.stringify(`${hostname}:${port || 6379}/${pathname.slice(1) || 0}`);
  }
  if (!Array.isArray(value)) return JSON.stringify(value);
  // Only the position of the first database has a meaning.
  const first = name === 'databases' ? (value as Names).slice(0, 1) : [];
  return JSON.stringify([...new Set([...first, ...(value as Names).toSorted()])]);
}

const DEFAULT_TEXTS: Texts = Object.fromEntries(
  settingSchemas()
    .filter(([name]) => name in RULES)
    .map(([name, schema]) => [name, toText(name, schema.safeParse(undefined).data)]),
);

const INSTANCES = new WeakMap<Config, ClusterSettings>();

/**
 * Writes the cluster's recorded settings into a running configuration, and remembers the file's own values
 * (docs/internals/settings.md).
 */
export class ClusterSettings {
  readonly defaults = DEFAULT_TEXTS;
  /** The server's sequences and type OIDs already depend on the stride. */
  readonly fixed = ['sequences.stride'];
  readonly managed = MANAGED;
  readonly #config: Config;
  readonly #file: Map<string, unknown>;
  #values: Texts = {};
  #recorded: Texts = {};

  /** Returns the one instance of a configuration, which outlives the restarts of a proxy within its process. */
  static of(config: Config): ClusterSettings {
    const settings = INSTANCES.get(config) ?? new ClusterSettings(config);
    INSTANCES.set(config, settings);
    return settings;
  }

  private constructor(config: Config) {
    this.#config = config;
    this.#file = new Map([...RECORDED_SETTINGS, ...MANAGED].map((name) => [name, settingValue(config, name)]));
    this.#readFile();
  }

  /** The file's values. A witness's file need not have these settings, so its defaults are omitted. */
  get values(): Texts {
    return this.#values;
  }

  /** The shorter of the file's and the recorded `heartbeat.timeout`. The configuration has the longer one. */
  get shorterTimeout(): number {
    const name = 'heartbeat.timeout';
    const { timeout } = this.#config.heartbeat;
    if (isWitness(this.#config) || !(name in this.#recorded)) return timeout;
    return Math.min(this.#file.get(name) as number, Number(this.#recorded[name]));
  }

  fileValue(name: string): unknown {
    return this.#file.get(name);
  }

  setFileValue(name: string, value: unknown): void {
    this.#file.set(name, value);
    this.#readFile();
    this.apply(this.#recorded);
  }

  /** Applies the values of the log. Returns the names of the settings whose running values have changed. */
  apply(recorded: Texts): string[] {
    this.#recorded = recorded;
    return MANAGED.filter((name) => {
      const value = this.#runningValue(name);
      if (isDeepStrictEqual(value, settingValue(this.#config, name))) return false;
      const [group, key] = placeOf(this.#config, name);
      group![key] = value;
      return true;
    });
  }

  #runningValue(name: string): unknown {
    const file = this.#file.get(name);
    if (name === 'lease.enabled') return file === true || this.#config.sequences.strict !== undefined;
    const text = name in this.#recorded ? this.#recorded[name] : toText(name, file);
    if (text === toText(name, file)) return file;
    const recorded: unknown = JSON.parse(text) ?? undefined;
    return isWitness(this.#config) ? recorded : RULES[name](file as never, recorded as never);
  }

  #readFile(): void {
    const all = RECORDED_SETTINGS.map((name) => [name, toText(name, this.#file.get(name))] as const);
    const stated = isWitness(this.#config) ? all.filter(([name, text]) => text !== DEFAULT_TEXTS[name]) : all;
    this.#values = Object.fromEntries(stated);
  }
}
