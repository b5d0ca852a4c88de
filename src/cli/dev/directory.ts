import { createHash, randomBytes } from 'node:crypto';
import { chmodSync, existsSync, lstatSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import * as z from 'zod';
import { DevError, reason } from './dev-error.ts';
import { canAccess } from './run-user.ts';
import type { RunUser } from './run-user.ts';

const DEFAULT_NAME = 'pgmm-dev';

/** The settings that persist between runs of `pgmm dev up`. All other configuration is derived from them. */
const settingsSchema = z.object({
  /** The number of data nodes, not counting a witness or followers. */
  nodes: z.number().int(),
  /** Whether the playground has a witness in addition to the data nodes. */
  witness: z.boolean().default(false),
  followers: z.number().int().default(0),
  /** The URL of the Redis server that provides the third vote. */
  referee: z.string().optional(),
  port: z.number().int(),
  /** The cluster secret. It is generated once, so that it stays the same when the playground restarts. */
  secret: z.string(),
});
export type PlaygroundSettings = z.output<typeof settingsSchema>;

/** The settings from the command line. An omitted setting keeps its value from the last start, or gets the default. */
export interface RequestedSettings {
  readonly nodes: number | undefined;
  readonly port: number | undefined;
  readonly witness?: boolean | undefined;
  readonly followers?: number | undefined;
  readonly referee?: string | undefined;
}

/** Returns the IDs of all nodes of a playground. A witness comes after the members, and the followers last. */
export function nodeIds({
  nodes,
  witness,
  followers,
}: Pick<PlaygroundSettings, 'nodes' | 'witness' | 'followers'>): number[] {
  return Array.from({ length: nodes + (witness ? 1 : 0) + followers }, (_, index) => index + 1);
}

/** The files of a playground. */
export class PlaygroundDirectory {
  readonly path: string;

  constructor(path: string) {
    this.path = resolve(path);
  }

  get settingsFile(): string {
    return join(this.path, 'playground.json');
  }
  get clusterFile(): string {
    return join(this.path, 'cluster.json');
  }
  get routerLog(): string {
    return join(this.path, 'router.log');
  }
  /** The file that contains the path of the running playground's control socket. */
  get controlPathFile(): string {
    return join(this.path, 'control.path');
  }

  node(id: number): {
    dir: string;
    postgresData: string;
    postgresLog: string;
    proxyData: string;
    proxyLog: string;
    config: string;
  } {
    const dir = join(this.path, `node${id}`);
    return {
      dir,
      postgresData: join(dir, 'data'),
      postgresLog: join(dir, 'postgres.log'),
      proxyData: join(dir, 'pgmm'),
      proxyLog: join(dir, 'proxy.log'),
      config: join(dir, 'pgmm.yaml'),
    };
  }

  /** Returns the PostgreSQL major version of the data directories, or undefined if they do not exist yet. */
  postgresMajor(): number | undefined {
    const file = join(this.node(1).postgresData, 'PG_VERSION');
    return existsSync(file) ? Number(readFileSync(file, 'utf8')) : undefined;
  }

  settings(): PlaygroundSettings | undefined {
    if (!existsSync(this.settingsFile)) return undefined;
    try {
      return settingsSchema.parse(JSON.parse(readFileSync(this.settingsFile, 'utf8')));
    } catch (error) {
      throw new DevError(`could not read ${this.settingsFile}: ${reason(error)}`);
    }
  }

  /** Returns the settings to use. The order of precedence is: command line, saved settings, defaults. */
  decideSettings(asked: RequestedSettings): PlaygroundSettings {
    const before = this.settings();
    if (before !== undefined && asked.nodes !== undefined && asked.nodes !== before.nodes) {
      throw new DevError(
        `${this.path} contains a playground of ${before.nodes} nodes: omit --nodes ${asked.nodes}, choose another ` +
          '--dir, or remove the directory to start again',
      );
    }
    const nodes = before?.nodes ?? asked.nodes ?? 3;
    const witness = (asked.witness ?? false) || (before?.witness ?? false);
    const referee = asked.referee ?? before?.referee;
    if (referee !== undefined && (nodes !== 2 || witness))
      throw new DevError('a referee requires exactly two nodes and no witness: specify --nodes 2 without --witness');
    const followers = asked.followers ?? before?.followers ?? 0;
    if (before !== undefined && before.followers > 0 && witness !== before.witness)
      throw new DevError(`${this.path} has followers, whose IDs a witness would change: omit --witness`);
    return {
      nodes,
      witness,
      followers,
      ...(referee !== undefined && { referee }),
      port: asked.port ?? before?.port ?? 6001,
      secret: before?.secret ?? randomBytes(32).toString('hex'),
    };
  }

  saveSettings(settings: PlaygroundSettings): void {
    replaceFile(this.settingsFile, `${JSON.stringify(settings, null, 2)}\n`, 0o600);
  }

  /**
   * Creates the directories. Their modes are set regardless of the umask, because the user that runs PostgreSQL must be
   * able to traverse them. Files with secrets are protected individually.
   */
  create(nodes: readonly number[], user: RunUser | undefined): void {
    const isNew = !existsSync(this.path);
    mkdirSync(this.path, { recursive: true });
    if (isNew) chmodSync(this.path, 0o755);
    if (!canAccess(user, this.path)) {
      if (isNew) rmSync(this.path, { recursive: true });
      throw new DevError(unreachable(this.path, user));
    }
    for (const id of nodes) {
      const { dir, proxyData } = this.node(id);
      mkdirSync(dir, { recursive: true });
      chmodSync(dir, 0o755);
      mkdirSync(proxyData, { recursive: true, mode: 0o700 });
    }
  }
}

function unreachable(path: string, user: RunUser | undefined): string {
  const name = user?.name ?? 'of the servers';
  return (
    `PostgreSQL cannot run as root, so it runs as user ${name}, who cannot access ${path}: choose a --dir below a ` +
    'directory that others may enter, such as /var/tmp, or open the directories above it (chmod o+x)'
  );
}

/**
 * Returns the playground directory to use without --dir. This is ./pgmm-dev if the user that runs PostgreSQL can access
 * it. Otherwise it is under /var/tmp, with a name derived from `cwd` so that all commands find the same directory.
 */
export function defaultDirectory(user: RunUser | undefined, cwd = process.cwd()): { path: string; elsewhere: boolean } {
  const here = join(cwd, DEFAULT_NAME);
  if (user === undefined || canAccess(user, here)) return { path: here, elsewhere: false };
  const tag = createHash('sha256').update(cwd).digest('hex').slice(0, 8);
  const path = join('/var/tmp', `${DEFAULT_NAME}-${basename(cwd)}-${tag}`);
  const found = lstatSync(path, { throwIfNoEntry: false });
  if (found !== undefined && (!found.isDirectory() || found.uid !== process.getuid?.())) {
    throw new DevError(`${path} belongs to another user: choose a directory with --dir`);
  }
  return { path, elsewhere: true };
}

/** Replaces a file atomically, so that a reader never sees partial contents. */
export function replaceFile(file: string, content: string, mode = 0o644): void {
  const unfinished = `${file}.${process.pid}.unfinished`;
  writeFileSync(unfinished, content, { mode });
  renameSync(unfinished, file);
}
