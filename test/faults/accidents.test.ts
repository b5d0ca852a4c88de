import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { askStatus } from '../../src/cli/status/ask.ts';
import { IdentityFile } from '../../src/cluster/identity/identity.ts';
import { Machine } from '../support/machine.ts';
import { DEBIAN_BIN, has } from '../support/programs.ts';
import { waitFor } from '../support/wait-for.ts';
import { OperatedNode } from './accidents/node.ts';
import { ACCIDENTS, type Scene } from './accidents/table.ts';
import { Writers } from './accidents/writers.ts';

/** Returns the first finding in the output of `pgmm status`. Commands that apply only "if …" are left out. */
function firstFinding(output: string): { headline: string; commands: { node: number; line: string }[] } {
  const text = output.split(/^ +(?:CRITICAL|WARNING|NOTICE) +/m).at(1) ?? '';
  const commands = [...text.matchAll(/^( +)on node (\d+)(?:, after .*)?:\n((?:\1 .*\n)+)/gm)].flatMap(
    ([, , node, lines]) =>
      lines
        .trim()
        .split('\n')
        .map((line) => ({ node: Number(node), line: line.trim() })),
  );
  return { headline: text.split('\n')[0], commands };
}

describe.runIf(has('postgresql-15', 'curl', 'mount namespaces (root)'))('the advice of pgmm status', () => {
  let nodes: readonly OperatedNode[] = [];
  let writers: Writers;

  beforeAll(async () => {
    const machines = [await Machine.create(), await Machine.create(), await Machine.create()];
    nodes = machines.map((machine) => new OperatedNode(machine, machines));
    await Promise.all(machines.map((machine) => machine.install(DEBIAN_BIN, { max_connections: '100' })));
    for (const node of nodes) {
      node.configure();
      await node.installShell();
      await node.boot();
    }
    for (const machine of machines) await machine.ready();
    await machines[0].values('CREATE TABLE t (key int PRIMARY KEY, n serial)');
    // Only node 3 uses this sequence, so that no handover corrects a stale position.
    await machines[2].values('CREATE TABLE invoice (n serial)');
    await machines[2].values('INSERT INTO invoice DEFAULT VALUES');
    writers = new Writers(machines);
    await writers.advance();
    return () => writers.stop();
  });
  afterAll(() => Promise.all(nodes.map((node) => node.remove())));

  const follow: Scene['follow'] = async (asked, headline, byHand, isOk = true) => {
    let output = '';
    const isShown = async (): Promise<boolean> => {
      ({ output } = await asked.shell('sudo pgmm status'));
      return firstFinding(output).headline.startsWith(headline);
    };
    const describe = (): string => output + asked.machine.log.slice(-2000);
    await waitFor(`the status shows "${headline}"`, isShown, { everyMs: 500, timeoutMs: 30_000, describe });
    await byHand?.();
    let printed = '';
    for (const { node, line } of firstFinding(output).commands) {
      const result = await nodes[node - 1].shell(line);
      expect(result.isOk, `${line}\n${result.output}${nodes[node - 1].machine.log.slice(-2000)}`).toBe(isOk);
      printed += result.output;
    }
    return printed;
  };

  async function expectEqualMembers(): Promise<void> {
    await writers.advance();
    for (const node of nodes) {
      if ((await askStatus(node.machine.admin)).bypasses.unseen.length === 0) continue;
      await follow(node, `Node ${nodes.indexOf(node) + 1} cannot rule out`);
      const { isOk, output } = await node.shell('sudo pgmm repair --all-tables --database postgres --from 1');
      expect(isOk, output).toBe(true);
    }
    for (const { machine, dataDir } of nodes) {
      const findings = async (): Promise<unknown> => (await askStatus(machine.admin)).findings;
      await expect.poll(findings, { timeout: 30_000, interval: 200 }).toEqual([]);
      await waitFor('the node votes', () => new IdentityFile(dataDir).current?.voice.counts);
    }
    await nodes[2].machine.values('INSERT INTO invoice DEFAULT VALUES');
    const acknowledged = writers.acknowledged.flat();
    // Each writer's earlier inserts have ended, so no more rows can appear up to this key.
    const last = Math.min(...writers.acknowledged.map((keys) => Math.max(...keys)));
    const rows = `SELECT t::text FROM t WHERE key <= ${last} ORDER BY key`;
    for (const { machine } of nodes) {
      const keys = new Set(await machine.values('SELECT key FROM t'));
      expect(acknowledged.filter((key) => !keys.has(key))).toEqual([]);
      expect(await machine.values(rows)).toEqual(await nodes[0].machine.values(rows));
      for (const table of ['t', 'invoice'])
        expect(await machine.values(`SELECT n FROM ${table} GROUP BY n HAVING count(*) > 1`)).toEqual([]);
    }
  }

  it.each(Object.entries(ACCIDENTS))('works when %s', async (_, accident) => {
    const [one, two, three] = nodes;
    await accident({ one, two, three, follow });
    await expectEqualMembers();
  });
});
