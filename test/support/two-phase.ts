import pg from 'pg';
import { expect } from 'vitest';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { formatReport } from '../../src/cli/verify/report.ts';
import type { TestCluster } from './cluster.ts';
import { isReady } from './ready.ts';
import { waitFor } from './wait-for.ts';
import { openClient } from './clients.ts';

export const PATIENCE = { timeoutMs: 60_000 };

/** Runs statements in one new session. Returns the rows, the command tag or the SQLSTATE of each. */
export async function transcript(uri: string, statements: readonly string[], isExtended = false): Promise<string[]> {
  // A connection error also rejects the query, and is recorded there.
  const client = await openClient(
    { connectionString: uri, options: '-c multimaster.read_level=strict' },
    { mayBeLost: true },
  );
  const answers: string[] = [];
  for (const text of statements) {
    const query = { text, rowMode: 'array' as const, ...(isExtended && { queryMode: 'extended' }) };
    try {
      const { command, rows } = [await client.query(query)].flat().at(-1)!;
      answers.push(command === 'SELECT' ? rows.join(' ') : command);
    } catch (error) {
      answers.push(error instanceof pg.DatabaseError ? String(error.code) : 'connection lost');
    }
  }
  await client.end();
  return answers;
}

/** Helpers for testing client-prepared transactions on a cluster of three nodes. */
export class TwoPhaseCluster {
  readonly cluster: TestCluster;

  constructor(cluster: TestCluster) {
    this.cluster = cluster;
  }

  /** Runs statements in a new session on the node, and returns the result of the last one. */
  async on(node: number, ...statements: string[]): Promise<string | undefined> {
    return (await transcript(this.cluster.node(node).uri, statements)).at(-1);
  }

  async prepare(node: number, name: string, ...statements: string[]): Promise<void> {
    expect(await this.on(node, 'BEGIN', ...statements, `PREPARE TRANSACTION '${name}'`)).toBe('PREPARE');
  }

  async allReady(): Promise<void> {
    for (const node of [1, 2, 3]) {
      const describe = (): string => this.cluster.log(node, 'proxy').slice(-3000);
      await waitFor(`node ${node} takes writes`, () => isReady(this.cluster, node), { ...PATIENCE, describe });
    }
  }

  async expectEverywhere(query: string, rows: string): Promise<void> {
    for (const node of [1, 2, 3]) expect(await this.on(node, query), `node ${node}`).toBe(rows);
  }

  /** Waits until no server has a prepared transaction, and asserts that all have the same data. */
  async expectSettled(): Promise<void> {
    for (const node of [1, 2, 3]) {
      const left = (): Promise<string[]> =>
        transcript(this.cluster.node(node).postgresUri, ['TABLE pg_prepared_xacts']);
      await waitFor(`node ${node} has nothing prepared`, async () => (await left())[0] === '');
    }
    const report = await verify(targetsOfPlayground(this.cluster.dir), { waitMs: 30_000 });
    expect(report.same ? [] : formatReport(report)).toEqual([]);
  }
}
