import { readFileSync } from 'node:fs';
import { devCommand } from '../../src/cli/dev.ts';
import type { PlaygroundStatus } from '../../src/cli/dev/control.ts';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';

/** The role of tests that need no superuser. */
export const ORDINARY_ROLE = 'application';

/** Makes a session fail in conflicts instead of waiting. */
export const NO_LEASE = 'SET multimaster.write_lease = off';

export const withoutLease = (uri: string): string => `${uri}?options=-c%20multimaster.write_lease%3Doff`;

export interface ClusterNode {
  readonly id: number;
  /** The URI of the proxy, which an application would use. */
  readonly uri: string;
  readonly metrics: string;
  readonly postgresPort: number;
  /** The URI of the node's PostgreSQL server, for inspecting its state directly. */
  readonly postgresUri: string;
  readonly pids: { readonly proxy: number | null; readonly postgres: number | null };
}

/** One database of a playground, whichever process started that playground. */
export abstract class RunningCluster {
  readonly dir: string;
  readonly nodes: number;
  readonly database: string;
  /** The role in the `uri` of each node. */
  readonly role: string;

  protected constructor(dir: string, nodes: number, database: string, role: string) {
    this.role = role;
    this.dir = dir;
    this.nodes = nodes;
    this.database = database;
  }

  /** Removes what was created for the test file. */
  abstract stop(): Promise<void>;

  /** Returns a node's current addresses and process IDs. */
  node(id: number): ClusterNode {
    const text = readFileSync(new PlaygroundDirectory(this.dir).clusterFile, 'utf8');
    type Listed = Omit<ClusterNode, 'postgresUri'>[];
    const { nodes, followers = [] } = JSON.parse(text) as { nodes: Listed; followers?: Listed };
    const node = [...nodes, ...followers].find((one) => one.id === id);
    if (node === undefined) throw new Error(`no node ${id} in ${text}`);
    const uri = (role: string, port: number | string): string =>
      `postgresql://${role}@127.0.0.1:${port}/${this.database}`;
    return { ...node, uri: uri(this.role, new URL(node.uri).port), postgresUri: uri('postgres', node.postgresPort) };
  }

  /** The URL of the witness's /status. */
  get witnessStatus(): URL {
    const { witnesses } = JSON.parse(readFileSync(new PlaygroundDirectory(this.dir).clusterFile, 'utf8')) as {
      witnesses: { metrics: string }[];
    };
    return new URL('/status', witnesses[0].metrics);
  }

  /** A node's value of pgmm_intercepted_statements_total. */
  async intercepted(node: number, kind: string): Promise<number> {
    const page = await (await fetch(this.node(node).metrics)).text();
    return Number(new RegExp(`intercepted_statements_total\\{kind="${kind}"\\} (\\d+)`).exec(page)?.[1] ?? 0);
  }

  /** Returns the log of a node's proxy or PostgreSQL server. */
  log(id: number, of: 'proxy' | 'postgres'): string {
    const { proxyLog, postgresLog } = new PlaygroundDirectory(this.dir).node(id);
    return readFileSync(of === 'proxy' ? proxyLog : postgresLog, 'utf8');
  }

  /** Runs a `pgmm dev` command on this playground, such as `dev('kill', '2', 'proxy')`; returns what it prints. */
  async dev(...args: string[]): Promise<string> {
    const lines: string[] = [];
    const failures: unknown[] = [];
    const command = devCommand({ print: (line) => lines.push(line), fail: (error) => failures.push(error) });
    // Commander would end the process on a wrong argument.
    for (const one of [command, ...command.commands]) one.exitOverride().configureOutput({ writeErr: () => undefined });
    await command.parseAsync([...args, '--dir', this.dir], { from: 'user' });
    if (failures.length > 0) throw failures[0];
    return lines.join('\n');
  }

  async status(): Promise<PlaygroundStatus> {
    return JSON.parse(await this.dev('status', '--json')) as PlaygroundStatus;
  }
}
