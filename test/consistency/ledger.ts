import type pg from 'pg';
import type { Outcome } from './checker/history.ts';
import type { Session } from './session.ts';
import type { Finding } from './workloads/workload.ts';

/** A write as it is stored on a node. */
export interface Stored {
  readonly id: number;
  readonly content: string;
}

/** Records the clients' writes and their outcomes, and compares them with the data of each node. */
export class Ledger {
  readonly #writes: { readonly content: string; outcome: Outcome }[] = [];

  /** Runs a transaction that stores `content` under a new ID. */
  async write(
    session: Pick<Session, 'transact'>,
    content: string,
    body: (client: pg.Client, id: number) => Promise<unknown>,
  ): Promise<Outcome> {
    const write = { content, outcome: 'unknown' as Outcome };
    const id = this.#writes.push(write);
    write.outcome = await session.transact(
      (client) => body(client, id),
      (outcome) => (write.outcome = outcome),
    );
    return write.outcome;
  }

  /** `sql` returns the `Stored` rows of a node. */
  async check(nodes: readonly pg.Client[], sql: string): Promise<{ reads: number; findings: Finding[] }> {
    const stored = await Promise.all(nodes.map(async (node) => (await node.query<Stored>(sql)).rows));
    return { reads: nodes.length, findings: this.compare(stored) };
  }

  /** Checks that each write is complete on all nodes or absent from all, in agreement with its reported outcome. */
  compare(nodes: readonly (readonly Stored[])[]): Finding[] {
    const contents = nodes.map((rows) => new Map(rows.map(({ id, content }) => [id, content])));
    return this.#writes.flatMap(({ content, outcome }, i) => {
      const found = contents.map((node) => node.get(i + 1));
      if (outcome !== 'aborted' && found.every((one) => one === content)) return [];
      if (outcome !== 'committed' && found.every((one) => one === undefined)) return [];
      const detail = `write ${i + 1} of "${content}" is ${outcome}, and the nodes have ${JSON.stringify(found)}`;
      return [{ kind: outcome === 'aborted' ? 'aborted-write' : 'lost-write', detail }];
    });
  }
}
