import { spawn } from 'node:child_process';
import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { repairCommand } from '../../src/cli/repair.ts';
import { withMembers } from '../../src/cli/repair/members.ts';
import { repairInRounds } from '../../src/cli/repair/rounds.ts';
import { targetsOfConfig } from '../../src/cli/verify/targets.ts';
import { loadConfig } from '../../src/config/load.ts';
import { program, startCluster, type TestCluster } from '../support/cluster.ts';
import { inDatabase, queryOnce } from '../support/query-once.ts';
import { WriteProbe } from '../support/ready.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const NODES = [1, 2, 3];
const ADVANCE_SEQUENCE = /```sql([^`]*)/.exec(readFileSync('docs/how-to/repair.md', 'utf8'))![1];
let cluster: TestCluster;
let probe: WriteProbe;
let faults: string;

beforeAll(async () => {
  faults = makeTempDir('faults');
  cluster = await startCluster({ relays: false, env: { PGMM_FAULT_DIR: faults } });
  probe = await WriteProbe.create(await cluster.ready());
});
afterAll(async () => {
  await cluster.stop();
  removeTempDir(faults);
});

const configOf = (node: number) => new PlaygroundDirectory(cluster.dir).node(node).config;
const savedIn = (node: number) => join(loadConfig(configOf(node)).dataDir, 'repairs');
const run = (sql: string, node = 1) => queryOnce(cluster.node(node).uri, sql);
const direct = (node: number, sql: string) =>
  queryOnce({ connectionString: cluster.node(node).postgresUri, options: '-c session_replication_role=replica' }, sql);
const rowsOn = async (node: number, table: string) =>
  (await direct(node, `SELECT (r.*)::text AS row FROM ${table} r ORDER BY 1`)).map(({ row }) => row as string);
const bypassesOf = async (node: number) =>
  ((await (await fetch(new URL('/status', cluster.node(node).metrics))).json()) as ClusterStatus).bypasses;
/** A commit shows that its node is a member, and has decoded all earlier writes. */
const settle = (nodes = NODES) => waitFor('the nodes commit', () => probe.commitOn(nodes));
const fileIn = (output: string) => /on that node in (.*)/.exec(output)![1];

async function repair(from: number, tables: string[], ...more: string[]): Promise<string> {
  const lines: string[] = [];
  const words = ['--config', configOf(1), '--database', 'postgres', '--from', String(from)];
  const named = tables.flatMap((table) => ['--table', `public.${table}`]);
  await repairCommand((line) => lines.push(line)).parseAsync([...words, ...named, ...more], { from: 'user' });
  return lines.join('\n');
}

async function expectRows(table: string, rows: string[]): Promise<void> {
  for (const node of NODES) expect(await rowsOn(node, table), `node ${node}`).toEqual(rows);
}

async function expectRepaired(from: number, ...tables: string[]): Promise<string> {
  const wanted = await Promise.all(tables.map((table) => rowsOn(from, table)));
  const output = await repair(from, tables);
  for (const [at, table] of tables.entries()) await expectRows(table, wanted[at]);
  return output;
}

async function expectNoAlarm(): Promise<void> {
  await settle();
  for (const node of NODES) expect(await bypassesOf(node)).toEqual({ count: 0, last: null, unseen: [] });
}

const create = (table: string) =>
  run(`CREATE TABLE ${table} (id int PRIMARY KEY, v int); INSERT INTO ${table} VALUES (1, 1), (2, 2)`);

/** Repairs a table from node 1, and runs `meanwhile` after the first comparison, just before the first write. */
async function repairAround(table: string, meanwhile: () => Promise<unknown>, afterWrite: () => Promise<void>) {
  let interruption: Promise<unknown> | undefined;
  await withMembers(loadConfig(configOf(1)), async (nodes) => {
    const members = nodes.members.map((member): typeof member => ({
      id: member.id,
      ask: (name, input) =>
        name === 'apply'
          ? (interruption ??= meanwhile()).then(() => member.ask(name, input).finally(afterWrite))
          : member.ask(name, input),
    }));
    const { targets } = targetsOfConfig(configOf(1));
    const options = { database: 'postgres', names: [`public.${table}`], dryRun: false, print: () => undefined };
    await repairInRounds({ ...nodes, ...options, members, source: members[0], targets });
  });
}

describe('pgmm repair', () => {
  it('undoes a bypass after a dry run, saves the rows privately, and clears the alarm', async () => {
    await run(String.raw`CREATE TABLE "Odd t" (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, dropped int, t text,
        twice int GENERATED ALWAYS AS (id * 2) STORED, content json, u int UNIQUE, c char(3), b bytea, f float8[]);
      ALTER TABLE "Odd t" DROP dropped;
      INSERT INTO "Odd t" (t, content, u, c, b, f) SELECT (SELECT string_agg(md5(i::text), '''\')
        FROM generate_series(1, 20000) i), '{"a":  1}', n, 'é', '\x00ff', '{0.1,NaN,-0}'
      FROM generate_series(1, 4) n`);
    await direct(
      3,
      String.raw`DELETE FROM "Odd t" WHERE id = 1; UPDATE "Odd t" SET u = -u WHERE id < 4;
      UPDATE "Odd t" SET u = 5 + u, t = E'a\tb\n\\.\n\\N', c = NULL WHERE id < 4`,
    );
    const before = await rowsOn(3, '"Odd t"');
    expect(await repair(1, ['"Odd t"'], '--dry-run')).toContain('would delete 2 rows and insert 3 rows');
    expect(await rowsOn(3, '"Odd t"')).toEqual(before);
    await settle();
    expect((await bypassesOf(3)).count).toBe(1);
    const output = await expectRepaired(1, '"Odd t"');
    expect(output).not.toContain('warning');
    await expectNoAlarm();
    expect(cluster.log(3, 'proxy').match(/a write bypassed the proxy/g)).toHaveLength(1);
    expect(statSync(fileIn(output)).mode & 0o777).toBe(0o600);
    const readable = join(new PlaygroundDirectory(cluster.dir).node(1).postgresData, 'saved.copy');
    writeFileSync(readable, readFileSync(fileIn(output)), { mode: 0o644 });
    await run('CREATE TABLE saved (LIKE "Odd t" INCLUDING GENERATED)');
    await queryOnce(
      cluster.node(1).uri.replace(cluster.role, 'postgres'),
      `COPY saved FROM '${readable}' (HEADER MATCH)`,
    );
    await expectRows('saved', before.slice(0, 2));
  });

  it("copies the source's bypass to all nodes, and warns of its sequence", async () => {
    await run('CREATE TABLE orders (id serial PRIMARY KEY); INSERT INTO orders DEFAULT VALUES');
    await direct(2, 'INSERT INTO orders VALUES (2)');
    expect(await expectRepaired(2, 'orders')).toContain('warning: sequence public.orders_id_seq');
    await run(ADVANCE_SEQUENCE, 3);
    for (const node of NODES) await run('INSERT INTO orders DEFAULT VALUES', node);
    await expectNoAlarm();
  });

  it("repeats no value of a deleted row after the manual's setval()", async () => {
    const insert = async (node: number) =>
      (await run('INSERT INTO orders DEFAULT VALUES RETURNING id', node))[0]['id'] as number;
    for (const node of NODES) {
      const last = await insert(3);
      await run('DELETE FROM orders WHERE id > 2');
      await run(ADVANCE_SEQUENCE, node);
      for (const other of NODES) expect(await insert(other)).toBeGreaterThan(last);
    }
  });

  it('keeps the alarm of a renamed table until that table is repaired', async () => {
    await create('rotated');
    await direct(2, 'DELETE FROM rotated');
    await run('ALTER TABLE rotated RENAME TO archived; CREATE TABLE rotated ()', 2);
    expect(await repair(1, ['rotated'])).toContain('node 2 still records a bypass');
    await expectRepaired(1, 'archived');
    await expectNoAlarm();
  });

  it("refuses to commit what a constraint's function writes to another table", async () => {
    await create('audited');
    await direct(2, 'DELETE FROM audited');
    await run(`CREATE TABLE audit (v int);
      CREATE FUNCTION audit(v int) RETURNS boolean LANGUAGE sql AS 'INSERT INTO public.audit VALUES (v) RETURNING true';
      ALTER TABLE audited ADD CONSTRAINT writes CHECK (audit(v)) NOT VALID`);
    await expect(repair(1, ['audited'])).rejects.toThrow('would write to public.audit on');
    await expectRows('audit', []);
    await run('ALTER TABLE audited DROP CONSTRAINT writes');
    await expectRepaired(1, 'audited');
  });

  it('appears in a change stream as DELETE and INSERT', async () => {
    const asSuperuser = (sql: string) => queryOnce(cluster.node(2).uri.replace(cluster.role, 'postgres'), sql);
    await create('streamed');
    await asSuperuser('CREATE PUBLICATION feed FOR TABLE streamed');
    await direct(2, 'UPDATE streamed SET v = 9 WHERE id = 1');
    await asSuperuser(`SELECT pg_create_logical_replication_slot('feed', 'pgoutput')`);
    await expectRepaired(1, 'streamed');
    const messages = await asSuperuser(`SELECT chr(get_byte(data, 0)) AS type
      FROM pg_logical_slot_get_binary_changes('feed', NULL, NULL, 'proto_version', '1', 'publication_names', 'feed')`);
    await asSuperuser(`SELECT pg_drop_replication_slot('feed')`);
    expect(messages.map(({ type }) => type as string).filter((type) => type !== 'R')).toEqual(['B', 'D', 'I', 'C']);
  });

  it('counts duplicates, and handles partitions, inheritance and tables without columns', async () => {
    await run(`CREATE TABLE bag (v int, p point); INSERT INTO bag VALUES (1), (1), (1), (2), (NULL);
      CREATE TABLE heir () INHERITS (bag); INSERT INTO heir SELECT generate_series(1, 9); CREATE TABLE bare ();
      CREATE TABLE parts (id int PRIMARY KEY, v text) PARTITION BY RANGE (id);
      CREATE TABLE high (v text, id int NOT NULL);
      CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (10); ALTER TABLE parts ATTACH PARTITION high DEFAULT;
      INSERT INTO parts SELECT n, 'v' FROM generate_series(1, 5000) n; INSERT INTO bare DEFAULT VALUES`);
    await direct(2, `DELETE FROM ONLY bag WHERE ctid = '(0,1)'; INSERT INTO bag VALUES (2), (NULL); DELETE FROM bare`);
    await direct(3, 'TRUNCATE high; UPDATE parts SET id = 11 WHERE id = 1');
    await expectRepaired(1, 'bag', 'parts', 'bare');
    await expectNoAlarm();
  });

  it('refuses to break a foreign key in either direction, and repairs both tables together', async () => {
    await run(`CREATE DOMAIN code AS varchar(5); CREATE TABLE parent (id int, k code, v int, PRIMARY KEY (id, k))
      PARTITION BY LIST (id); CREATE TABLE parent_rest PARTITION OF parent DEFAULT;
      CREATE TABLE child (k text, id bigint, FOREIGN KEY (id, k) REFERENCES parent ON DELETE CASCADE);
      INSERT INTO parent VALUES (1, 'a', 1); INSERT INTO child VALUES ('a', 1)`);
    await direct(3, `UPDATE parent SET v = 9; INSERT INTO parent VALUES (2, 'b'); INSERT INTO child VALUES ('b', 2)`);
    const files = readdirSync(savedIn(3));
    await expect(repair(1, ['parent'])).rejects.toThrow(/\(2, b\) is still referenced .* --table public.child/);
    await expect(repair(3, ['child'], '--dry-run')).rejects.toThrow(/is not present .* --table public.parent/);
    expect(await rowsOn(3, 'parent')).toHaveLength(2);
    expect(readdirSync(savedIn(3))).toEqual(files);
    await expectRepaired(3, 'child', 'parent');
    await direct(2, 'DELETE FROM child WHERE id = 2; DELETE FROM parent WHERE id = 2');
    await expectRepaired(2, 'parent', 'child');
  });

  it.each([
    ['check', 'CHECK (v < 3 OR id = 3)', 'CHECK (v <> 1 OR id = 1)'],
    ['unique', 'UNIQUE (id, v)', 'UNIQUE (v)'],
    ['exclusion', 'EXCLUDE (id WITH =)', 'EXCLUDE (v WITH =)'],
  ])("changes no node if one node's %s constraint would be violated", async (kind, common, stricter) => {
    const table = `with_${kind}`;
    await create(table);
    await run(`ALTER TABLE ${table} ADD CONSTRAINT k_${kind} ${common}`);
    await direct(3, `ALTER TABLE ${table} DROP CONSTRAINT k_${kind}, ADD CONSTRAINT k_${kind} ${stricter}`);
    await direct(1, `INSERT INTO ${table} VALUES (3, 1)`);
    await expect(repair(1, [table])).rejects.toThrow(new RegExp(`node 3: .* violates ${kind} constraint`));
    expect(await rowsOn(2, table)).toHaveLength(2);
    await run(`ALTER TABLE ${table} DROP CONSTRAINT k_${kind}`);
    await expectRepaired(1, table);
  });

  it('refuses a differing definition, wrong arguments, and a second repair', async () => {
    await run('CREATE TABLE altered (id int); CREATE MATERIALIZED VIEW summary AS SELECT 1');
    await direct(2, 'ALTER TABLE altered ADD more int');
    await expect(repair(1, ['altered'])).rejects.toThrow('definition of public.altered differs between nodes 1 and 2');
    await direct(2, 'ALTER TABLE altered DROP more');
    await expect(repair(1, ['summary'])).rejects.toThrow('REFRESH MATERIALIZED VIEW');
    await expect(repair(1, ['missing'])).rejects.toThrow('does not exist');
    await expect(repair(1, [], '--table', 'altered')).rejects.toThrow('with its schema');
    await expect(repair(1, [], '--table', 'multimaster.guard')).rejects.toThrow('not a replicated table');
    await expect(repair(1, ['altered'], '--database', 'nowhere')).rejects.toThrow('no database "nowhere"');
    await expect(repair(7, ['altered'])).rejects.toThrow('no node 7');
    await expect(repair(1, [])).rejects.toThrow('specify --table');
    await withMembers(loadConfig(configOf(2)), () => expect(repair(1, ['altered'])).rejects.toThrow('another repair'));
  });

  it("runs the owner's code as the owner, ignores row security, and fires no trigger or rule", async () => {
    await run(`CREATE FUNCTION observed(v int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        IF 'postgres' IN (current_user, session_user) AND current_setting('application_name') ~ 'repair|verify' THEN
          RAISE 'ran as a superuser'; END IF; RETURN v; END $$;
      CREATE DOMAIN checked AS int CHECK (observed(VALUE) > 0);
      CREATE TABLE coded (id checked PRIMARY KEY, v int CHECK (observed(v) > 0) UNIQUE DEFERRABLE INITIALLY DEFERRED,
        up checked REFERENCES coded, g int GENERATED ALWAYS AS (observed(v)) STORED);
      CREATE INDEX ON coded ((v + observed(1))); INSERT INTO coded VALUES (1, 1, 1), (2, 2, 1);
      CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'fired'; END $$;
      CREATE TRIGGER a BEFORE INSERT OR DELETE ON coded FOR EACH ROW EXECUTE FUNCTION fail();
      CREATE TRIGGER r AFTER INSERT OR DELETE ON coded EXECUTE FUNCTION fail(); SET CONSTRAINTS ALL IMMEDIATE;
      CREATE RULE keep AS ON DELETE TO coded DO INSTEAD NOTHING;
      ALTER TABLE coded ENABLE ALWAYS TRIGGER a, ENABLE REPLICA TRIGGER r, ENABLE ALWAYS RULE keep,
        ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; REVOKE ALL ON coded FROM current_user`);
    await direct(2, 'UPDATE coded SET id = 5, up = 5 WHERE id = 2');
    await expectRepaired(1, 'coded');
  });

  it('copies and saves bytes that have no equivalent in UTF-8', async () => {
    const superuser = cluster.node(1).uri.replace(cluster.role, 'postgres');
    const on = (node: number, sql: string) => queryOnce(inDatabase(cluster.node(node).postgresUri, 'win'), sql);
    await queryOnce(superuser, `CREATE DATABASE win ENCODING 'WIN1252' LOCALE 'C' TEMPLATE template0`);
    await queryOnce(inDatabase(superuser, 'win'), `CREATE TABLE "é" AS SELECT chr(157) || chr(233) AS v`);
    await on(2, 'UPDATE "é" SET v = chr(129)');
    const output = await repair(1, ['"é"'], '--database', 'win');
    expect(await on(2, `SELECT encode(convert_to(v, 'WIN1252'), 'hex') AS v FROM "é"`)).toEqual([{ v: '9de9' }]);
    expect(readFileSync(fileIn(output), 'latin1')).toBe('v\n\x81\n');
  });

  it('clears only the alarms of the compared tables, even if they are already equal', async () => {
    for (const table of ['first', 'second']) await create(table);
    await direct(2, 'UPDATE first SET v = v');
    await direct(2, 'UPDATE second SET v = v');
    await settle();
    expect(await repair(1, ['second'])).toContain('node 2 still records a bypass of public.first');
    expect((await bypassesOf(2)).last?.tables).toEqual(['public.first']);
    await run('DROP TABLE first');
    await repair(1, [], '--all-tables');
    await expectNoAlarm();
  });

  it.each([
    ['updated', 'UPDATE updated SET v = 7 WHERE id = 1', ['(1,7)', '(2,2)']],
    ['removed', 'DELETE FROM removed WHERE id = 1', ['(2,2)']],
    ['moved', 'UPDATE moved SET id = 3 WHERE id = 1', ['(2,2)', '(3,1)']],
    ['emptied', 'TRUNCATE emptied', []],
  ])('never undoes a commit that follows the comparison: %s', async (table, sql, rows) => {
    await create(table);
    await direct(3, `UPDATE ${table} SET v = 99; DELETE FROM ${table} WHERE id = 2`);
    await repairAround(
      table,
      () => run(sql),
      () => expectRows(table, rows),
    );
  });

  it.each([
    ['thinned', 'DELETE FROM thinned WHERE v = 1', ['(2)']],
    ['packed', 'VACUUM FULL packed', ['(1)', '(2)']],
    ['scaled', 'ALTER TABLE scaled ALTER v TYPE int USING v * 10', ['(10)', '(20)']],
  ])('follows a commit after the comparison of a table without a key: %s', async (table, sql, rows) => {
    await run(`CREATE TABLE ${table} (v int); INSERT INTO ${table} VALUES (1), (2)`);
    await direct(3, `UPDATE ${table} SET v = 1`);
    await repairAround(
      table,
      () => run(sql),
      async () => expect(await rowsOn(1, table)).toEqual(rows),
    );
    await expectRows(table, rows);
  });

  it('causes no error and loses no write while all nodes write the tables', async () => {
    await run(`CREATE TABLE account (id int PRIMARY KEY, v int); CREATE TABLE entry (id int REFERENCES account);
      INSERT INTO account SELECT generate_series(1, 20000), 0`);
    const done = new AbortController();
    const write = async (node: number, at: number): Promise<number> => {
      const client = await openClient(cluster.node(node).uri);
      const both = [`UPDATE account SET v = v + 1 WHERE id = ${at + 1}`, `INSERT INTO entry VALUES (${at + 1})`];
      let commits = 0;
      try {
        for (; !done.signal.aborted; commits++) for (const sql of ['BEGIN', ...both, 'COMMIT']) await client.query(sql);
      } finally {
        await client.end();
      }
      return commits;
    };
    const repairs = async (): Promise<void> => {
      for (const node of [2, 3, 2]) {
        await direct(node, 'UPDATE account SET v = 5 WHERE id % 1000 = 0; INSERT INTO entry VALUES (500)');
        expect(await repair(1, ['account', 'entry'])).toContain('deleted 20 rows and inserted 20 rows');
      }
    };
    const writers = Promise.all([...NODES, ...NODES].map(write));
    const [commits] = await Promise.all([writers, repairs().finally(() => done.abort())]);
    const total = commits.reduce((sum, one) => sum + one);
    await expectRows('(SELECT sum(v), (SELECT count(*) FROM entry) FROM account)', [`(${total},${total})`]);
    await expectNoAlarm();
  });

  it('aborts no open transaction while it waits for a table, and changes nothing after Ctrl-C', async () => {
    await create('busy');
    await direct(3, 'UPDATE busy SET v = 9 WHERE id = 2');
    const client = await openClient(cluster.node(3).uri);
    await client.query('BEGIN; UPDATE busy SET v = 5 WHERE id = 1');
    const words = ['--config', configOf(2), '--database', 'postgres', '--table', 'public.busy', '--from', '1'];
    const command = spawn(process.execPath, [...program(false), 'repair', ...words], {
      stdio: ['ignore', 'ignore', 2],
    });
    const writer = () => direct(3, `SELECT wait_event FROM pg_stat_activity WHERE application_name ~ 'repair'`);
    try {
      for (const node of NODES) {
        await waitFor('the repair waits', async () => (await writer()).at(0)?.['wait_event'] === 'relation');
        await run(`BEGIN; INSERT INTO busy VALUES (${node + 2}, 0); COMMIT`, node);
      }
    } finally {
      command.kill('SIGINT');
    }
    await waitFor('the repair ends', async () => (await writer()).length === 0);
    await client.query('COMMIT').finally(() => client.end());
    expect(await rowsOn(3, 'busy')).toEqual(['(1,5)', '(2,9)', '(3,0)', '(4,0)', '(5,0)']);
    await expectRepaired(1, 'busy');
  });

  it('changes nothing if the rows cannot be saved', async () => {
    await create('unsaved');
    await direct(3, 'UPDATE unsaved SET v = 9');
    rmSync(savedIn(3), { recursive: true, force: true });
    writeFileSync(savedIn(3), '');
    await expect(repair(1, ['unsaved'])).rejects.toThrow(savedIn(3));
    expect(await rowsOn(3, 'unsaved')).toEqual(['(1,9)', '(2,9)']);
    rmSync(savedIn(3));
    await expectRepaired(1, 'unsaved');
  });

  it.each([
    ['written', ['(1,9)', '(2,9)']],
    ['committed', ['(1,1)', '(2,2)']],
  ])('keeps the alarm and the saved rows if the proxy dies when the rows are %s', async (step, rows) => {
    await create(step);
    await direct(3, `UPDATE ${step} SET v = 9`);
    writeFileSync(join(faults, '3'), `repair.${step}`);
    await expect(repair(1, [step])).rejects.toThrow('node 3');
    expect(await rowsOn(3, step)).toEqual(rows);
    expect(readdirSync(savedIn(3)).join()).toContain(step);
    await waitFor('the proxy has ended', async () => (await cluster.status()).nodes[2].proxy === 'stopped');
    await cluster.dev('start', '3', 'proxy');
    await settle();
    expect((await bypassesOf(3)).last?.tables).toEqual([`public.${step}`]);
    await expectRepaired(1, step);
    await expectNoAlarm();
  });

  it('repairs the members while a node is down or cannot catch up, and keeps the alarm until it is back', async () => {
    await create('away');
    await cluster.dev('kill', '3', 'proxy');
    await settle([1, 2]);
    await direct(2, 'DELETE FROM away WHERE id = 1');
    await direct(3, 'DELETE FROM away WHERE id = 2');
    await run('UPDATE away SET v = 5 WHERE id = 2', 2);
    await expect(repair(3, ['away'])).rejects.toThrow('cannot be the source');
    await expect(repair(2, ['away'])).rejects.toThrow('bring back or remove node 3');
    await expect(repair(1, ['away'])).rejects.toThrow('node 3 could not be compared');
    await run('UPDATE away SET v = 5 WHERE id = 1');
    await cluster.dev('start', '3', 'proxy');
    await waitFor('the replay fails', () => cluster.log(3, 'proxy').includes('could not replay a committed'));
    await expect(repair(1, ['away'])).rejects.toThrow('node 3 could not be compared');
    expect((await bypassesOf(2)).last?.tables).toEqual(['public.away']);
    await direct(3, 'INSERT INTO away VALUES (2, 0)');
    await settle();
    await expectRows('away', ['(1,5)', '(2,5)']);
    await repair(1, ['away']);
    await expectNoAlarm();
  });
});
