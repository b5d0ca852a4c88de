import pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { RULE_COLUMN } from '../../../src/sql/notifications/notify.ts';
import { TestCluster } from '../../support/cluster.ts';
import { waitFor } from '../../support/wait-for.ts';
import { openClient } from '../../support/clients.ts';
import { hasNonstandardStrings } from '../../support/postgres.ts';

const allowsOff = await hasNonstandardStrings();

describe('notifications', () => {
  let cluster: TestCluster;
  let nodes: pg.Client[];
  /** The notifications that each node's listener has received. */
  const received: string[][] = [[], [], []];

  beforeAll(async () => {
    cluster = await TestCluster.start();
    await cluster.ready();
    nodes = [];
    for (const [i, log] of received.entries()) nodes.push(await listener(cluster.node(i + 1).uri, log));
    await nodes[0].query(`
      CREATE TABLE jobs (id int PRIMARY KEY);
      CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_notify('jobs', new.id::text); RETURN NULL; END $$;
      CREATE TRIGGER tell AFTER INSERT ON jobs FOR EACH ROW EXECUTE FUNCTION tell()`);
  });
  afterAll(async () => {
    for (const node of nodes) await node.end();
    await cluster.stop();
  });
  beforeEach(() => {
    for (const log of received) log.length = 0;
  });

  async function listener(uri: string, log: string[]): Promise<pg.Client> {
    const client = new pg.Client({ connectionString: uri });
    client.on('error', () => undefined);
    client.on('notification', ({ channel, payload }) => log.push(`${channel} ${payload ?? ''}`));
    await client.connect();
    await client.query('LISTEN jobs; LISTEN "Grüße"');
    return client;
  }

  /** Expects exactly these notifications on every node. They arrive in order, so waiting for the last one is enough. */
  const all = (expected: readonly string[]) =>
    waitFor(`all listeners to hear ${expected.at(-1)}`, () =>
      received.every((log) => log.includes(expected.at(-1)!)),
    ).then(() => expect(received).toEqual([expected, expected, expected]));

  it('of every kind reach the listeners of all nodes, in the order of the commits', async () => {
    await nodes[0].query(`NOTIFY jobs, 'it''s \\ one'`);
    await nodes[1].query('NOTIFY "Grüße"');
    await nodes[2].query(`SELECT pg_notify('Grüße', $1)`, ['ä\\']);
    await nodes[0].query({ text: `NOTIFY jobs, 'two'`, name: 'prepared' });
    expect((await nodes[1].query('INSERT INTO jobs SELECT generate_series(1, 3)')).rowCount).toBe(3);
    await all([`jobs it's \\ one`, 'Grüße ', 'Grüße ä\\', 'jobs two', 'jobs 1', 'jobs 2', 'jobs 3']);
  });

  it('are delivered only after a commit, and once for each transaction', async () => {
    await nodes[0].query('BEGIN; INSERT INTO jobs VALUES (10); ROLLBACK');
    await nodes[0].query(
      'BEGIN; SAVEPOINT s; INSERT INTO jobs VALUES (11); ROLLBACK TO s; INSERT INTO jobs VALUES (12)',
    );
    await nodes[0].query(`NOTIFY jobs, '12'; NOTIFY jobs, 'same'`);
    expect(received).toEqual([[], [], []]);
    await nodes[0].query('COMMIT');
    await nodes[0].query(`NOTIFY jobs, 'same'`);
    await nodes[1].query(`NOTIFY jobs, 'end'`);
    await all(['jobs 12', 'jobs same', 'jobs same', 'jobs end']);
  });

  it('reach a session that ran LISTEN in a write transaction, from its commit on', async () => {
    const log: string[] = [];
    const client = await listener(cluster.node(1).uri, log);
    const channels = async () =>
      (await client.query<{ c: string }>('SELECT c FROM pg_listening_channels() c')).rows.map(({ c }) => c).sort();
    await client.query('UNLISTEN *');
    expect(await channels()).toEqual([]);

    await client.query('BEGIN; CREATE TABLE listened (a int)');
    expect((await client.query('LISTEN "Später"')).command).toBe('LISTEN');
    await client.query({ text: 'LISTEN extended', name: 'prepared' });
    await client.query('SAVEPOINT s; LISTEN undone; ROLLBACK TO s');
    expect(await channels()).toEqual([]);
    await client.query('COMMIT');
    expect(await channels()).toEqual(['Später', 'extended']);
    await client.query('BEGIN; INSERT INTO listened VALUES (1); UNLISTEN extended; ROLLBACK');
    await client.query('LISTEN alone; INSERT INTO listened VALUES (2); UNLISTEN extended');
    expect(await channels()).toEqual(['Später', 'alone']);

    await nodes[1].query(`NOTIFY "Später", 'x'`);
    await waitFor('it to hear', () => log.includes('Später x'));
    await client.end();
  });

  it('reach the sender when COMMIT returns, and another local session by its next statement', async () => {
    const log: string[] = [];
    const client = await listener(cluster.node(1).uri, log);
    const sent = Array.from({ length: 10 }, (_, i) => `jobs ${i}`);
    for (const [i, said] of sent.entries()) {
      await (i % 2 === 0 ? client.query(`NOTIFY jobs, '${i}'`) : client.query(`SELECT pg_notify('jobs', $1)`, [i]));
      expect(log.at(-1)).toBe(said);
      await nodes[0].query('SELECT');
      expect(received[0].at(-1)).toBe(said);
    }
    await client.query(`LISTEN mine; UNLISTEN jobs; NOTIFY mine, 'at once'; NOTIFY jobs, 'no more'`);
    expect(log).toEqual([...sent, 'mine at once']);
    await client.end();
    await all([...sent, 'jobs no more']);
  });

  it('come with the process ID of their sender on its node, and with that of no client on the others', async () => {
    const clients = [nodes[0], await listener(cluster.node(1).uri, []), nodes[1]];
    const pids: number[] = [];
    for (const client of clients)
      pids.push((await client.query<{ pid: number }>('SELECT pg_backend_pid() AS pid')).rows[0].pid);
    const senders = clients.map((client) => {
      const log: (number | 'none')[] = [];
      client.on('notification', ({ processId }) =>
        log.push(pids.includes(processId) ? pids.indexOf(processId) : 'none'),
      );
      return log;
    });
    await clients[0].query(
      `BEGIN; SAVEPOINT s; NOTIFY jobs; ROLLBACK TO s; NOTIFY jobs, 'a'; NOTIFY jobs, 'b'; COMMIT`,
    );
    await clients[2].query(`NOTIFY jobs, 'a'`);
    await clients[1].query(`SELECT pg_notify('pgmm:sender', '${pids[0]}'), pg_notify('jobs', 'a')`);
    await clients[0].query('INSERT INTO jobs VALUES (15)');
    await all(['jobs a', 'jobs b', 'jobs a', 'jobs a', 'jobs 15']);
    await waitFor('the second listener of node 1 to hear all', () => senders[1].length === 5);
    await clients[1].end();
    const first = [0, 0, 'none', 1, 0];
    expect(senders).toEqual([first, first, ['none', 'none', 2, 'none', 'none']]);
  });

  it('of a large transaction omit those that were rolled back to a savepoint', async () => {
    await nodes[0].query(
      `BEGIN; SAVEPOINT s; INSERT INTO jobs VALUES (20); ROLLBACK TO s; INSERT INTO jobs VALUES (21)`,
    );
    await nodes[0].query('CREATE TABLE large (t text)');
    await nodes[0].query(`INSERT INTO large SELECT repeat(md5(i::text), 30) FROM generate_series(1, 30000) i`);
    await nodes[0].query(
      'SAVEPOINT t; INSERT INTO jobs VALUES (22); ROLLBACK TO t; INSERT INTO jobs VALUES (23); COMMIT',
    );
    await all(['jobs 21', 'jobs 23']);
  });

  it('come from NOTIFY in functions and DO blocks as well, static or dynamic', async () => {
    await nodes[0].query(String.raw`CREATE TABLE told (v text);
      CREATE FUNCTION in_sql() RETURNS void AS 'NOTIFY "Grüße"' LANGUAGE sql;
      CREATE FUNCTION told() RETURNS trigger LANGUAGE plpgsql AS $$
      DECLARE n int; notify boolean;
      BEGIN
        notify := new.v <> 'NOTIFY jobs;'; -- NOTIFY jobs;
        IF (CASE WHEN true THEN notify END) THEN NOTIFY Jobs, 'it''s \'; END IF;
        EXECUTE format('NOTIFY %I, %L;', 'Grüße', new.v);
        EXECUTE 'notify ' || 'JOBS';
        ASSERT NOT FOUND;
        PERFORM in_sql();
        RETURN NULL;
      END $$;
      CREATE TRIGGER told AFTER INSERT ON told FOR EACH ROW EXECUTE FUNCTION told();
      SET LOCAL synchronous_commit = remote_apply`);
    await nodes[1].query('INSERT INTO told VALUES ($1)', [`');\n\\1`]);
    await nodes[1].query({ name: 'do', text: `DO $$ BEGIN DELETE FROM told; NOTIFY jobs, 'do'; END $$` });
    await nodes[1].query(`DO $$ BEGIN NOTIFY jobs, 'undone'; ROLLBACK; NOTIFY jobs, 'inner'; COMMIT; END $$`);
    await all([`jobs it's \\`, `Grüße ');\n\\1`, 'jobs ', 'Grüße ', 'jobs do', 'jobs inner']);
  });

  it('come from a statement in a variable, also if the function is defined again from a dump', async () => {
    await nodes[0].query(`CREATE FUNCTION varied(payload text) RETURNS void LANGUAGE plpgsql AS $$
      DECLARE command text := format('NOTIFY jobs, %L', payload);
        other varchar := 'SELECT 1'; template text := 'notify %I';
      BEGIN EXECUTE command -- built above
      ; EXECUTE other; EXECUTE format(template, 'Grüße'); END $$`);
    const definition = async (): Promise<string> =>
      (await nodes[0].query<{ sql: string }>(`SELECT pg_get_functiondef('varied'::regproc) AS sql`)).rows[0].sql;
    const dumped = await definition();
    await nodes[0].query(dumped);
    expect(await definition()).toBe(dumped);
    await nodes[1].query(`SELECT varied('it''s')`);
    await all([`jobs it's`, 'Grüße ']);
  });

  it('come from a rule whose only action is INSTEAD NOTIFY', async () => {
    await nodes[0].query(`CREATE TABLE bell (a int);
      CREATE RULE i AS ON INSERT TO bell DO INSTEAD NOTIFY jobs, 'insert';
      CREATE RULE d AS ON DELETE TO bell DO INSTEAD (NOTIFY jobs, 'delete';)`);
    expect(await nodes[1].query('INSERT INTO bell VALUES (1)')).toMatchObject({ rowCount: 0, fields: [] });
    expect(await nodes[1].query('DELETE FROM bell WHERE a = $1', [1])).toMatchObject({ rowCount: 0, fields: [] });
    for (const sql of ['WITH d AS (DELETE FROM bell) SELECT 1', 'COPY (DELETE FROM bell) TO STDOUT'])
      await expect(nodes[1].query(sql)).rejects.toMatchObject({ code: '0A000' });
    await all(['jobs insert', 'jobs delete']);
  });

  it('come from functions, rules and blocks that EXECUTE has made from a constant', async () => {
    await nodes[0].query(`DO $do$ BEGIN
      EXECUTE 'CREATE FUNCTION made() RETURNS void LANGUAGE plpgsql AS ''BEGIN NOTIFY jobs, ''''function''''; END''';
      EXECUTE $x$CREATE TABLE made (a int); CREATE RULE r AS ON INSERT TO made DO ALSO NOTIFY jobs, 'rule'$x$;
      EXECUTE $x$CREATE PROCEDURE made_too() LANGUAGE sql AS $$NOTIFY jobs, 'procedure'$$ $x$;
      EXECUTE $x$DO $$BEGIN NOTIFY jobs, 'block'; END$$ $x$;
    END $do$`);
    for (const sql of ['SELECT made()', 'INSERT INTO made VALUES (1)', 'CALL made_too()']) await nodes[1].query(sql);
    await all(['jobs block', 'jobs function', 'jobs rule', 'jobs procedure']);
  });

  const assembled = (rest: string): string => `DO $do$ BEGIN EXECUTE 'CREATE OR REPLACE ' || $x$${rest}$x$; END $do$`;
  const routine = (body: string): string => `FUNCTION assembled() RETURNS void LANGUAGE plpgsql AS $$${body}$$ `;

  it.each([
    routine('BEGIN NOTIFY jobs; END'),
    routine(`DECLARE n int; BEGIN IF true THEN /* it's due */ notify "Grüße", 'a'; END IF; END`),
    `PROCEDURE assembled() LANGUAGE sql AS 'NOTIFY jobs'`,
    'RULE assembled AS ON DELETE TO jobs DO ALSO NOTIFY jobs',
    'RULE assembled AS ON DELETE TO told DO INSTEAD NOTIFY jobs',
  ])('are refused in a definition that is assembled at run time: %s', (rest) =>
    expect(nodes[0].query(assembled(rest))).rejects.toMatchObject({ code: '0A000', hint: 'Use pg_notify().' }),
  );

  it('are not suspected in an assembled definition that only has the word', async () => {
    for (const body of [
      'DECLARE a int; notify boolean; BEGIN notify := true; END',
      'BEGIN PERFORM CASE WHEN true THEN notify END, 1 FROM t; END',
      `BEGIN RAISE '; NOTIFY a;'; /* ; NOTIFY a; */ PERFORM pg_notify('a', ''); END -- ; NOTIFY a`,
    ])
      await expect(nodes[0].query(assembled(routine(body)))).resolves.toMatchObject({ command: 'DO' });
  });

  describe('that the proxy cannot rewrite', () => {
    beforeAll(async () => {
      await nodes[0].query(`CREATE FUNCTION run(command text) RETURNS void LANGUAGE plpgsql
        AS $$ BEGIN EXECUTE command; END $$; CREATE TABLE commands AS SELECT 'NOTIFY unheard' AS command`);
    });
    const HIDDEN = 'SELECT run(command) FROM commands';
    const COMMITTING = 'DO $$ BEGIN PERFORM run(command) FROM commands; COMMIT; PERFORM 1; END $$';

    it.each([
      ['alone', [HIDDEN]],
      ['with a parameter', [{ text: 'SELECT run($1)', values: ['NOTIFY unheard'] }]],
      ['in a read-only block', ['BEGIN READ ONLY', HIDDEN, 'COMMIT']],
      ['after a savepoint', ['BEGIN ISOLATION LEVEL SERIALIZABLE', 'SAVEPOINT s', HIDDEN, 'COMMIT AND CHAIN']],
      ['beside a temporary table', ['CREATE TEMP TABLE t (a int)', `INSERT INTO t VALUES (1); ${HIDDEN}`]],
      ['in a cursor', ['BEGIN', 'DECLARE c CURSOR WITH HOLD FOR SELECT run(command)::text FROM commands', 'COMMIT']],
      ['in a block that commits', [COMMITTING]],
      ['in a session that listens', ['LISTEN a', HIDDEN]],
      ['in a session that has listened', ['LISTEN a', 'UNLISTEN *', HIDDEN]],
      [
        'after the LISTEN of a function',
        [`SELECT run('LISTEN a')`, 'BEGIN ISOLATION LEVEL REPEATABLE READ', HIDDEN, 'END'],
      ],
      ['beside LISTEN', [`LISTEN a; ${HIDDEN}`]],
      ['beside UNLISTEN', ['LISTEN a', `UNLISTEN a; ${HIDDEN}`]],
      ['with a parameter, in a session that listens', ['LISTEN a', { text: 'SELECT run($1)', values: ['NOTIFY a'] }]],
      ['in a block that commits, in a session that listens', ['LISTEN a', COMMITTING]],
      ['beside a write', [`INSERT INTO jobs VALUES (-1); ${HIDDEN}`]],
    ])('are an error %s', async (_, statements) => {
      const client = await openClient(cluster.node(1).uri);
      for (const statement of statements.slice(0, -1)) await client.query(statement);
      await expect(client.query(statements.at(-1)!)).rejects.toMatchObject({
        code: '0A000',
        hint: expect.stringContaining('pg_notify()') as string,
      });
      await expect(client.query(`SELECT run('SELECT 1')`)).resolves.toMatchObject({ rowCount: 1 });
      await client.end();
    });

    const WRITE = 'INSERT INTO commands VALUES (NULL); DELETE FROM commands WHERE command IS NULL';
    const committing = (command: string): string => `DO $$ BEGIN ${WRITE}; PERFORM run('${command}'); COMMIT; END $$`;

    it.each([
      ['in a block that commits', [committing('NOTIFY a')], 1],
      ['in a session that listens', ['LISTEN a', committing('NOTIFY a')], 1],
      ['after an exported snapshot', ['BEGIN', 'SELECT pg_export_snapshot()', HIDDEN, WRITE, 'COMMIT'], 1],
      ['beside a true temporary table', [`SELECT run('CREATE TEMP TABLE own (); ${WRITE}; NOTIFY a')`], 1],
      ['but not for LISTEN or UNLISTEN', [committing('LISTEN a'), committing('UNLISTEN a'), committing('SELECT')], 0],
    ])('are a warning after an unprepared write %s', async (_, statements, warnings) => {
      const client = await openClient(cluster.node(1).uri);
      const notices: unknown[] = [];
      client.on('notice', ({ severity, hint }) => notices.push(`${severity}: ${hint}`));
      for (const statement of statements) await client.query(statement);
      expect(notices).toEqual(Array(warnings).fill('WARNING: Use pg_notify().'));
      await client.end();
    });

    it('are an error after a LISTEN in an unprepared write', async () => {
      const client = await openClient(cluster.node(1).uri);
      await client.query(committing('LISTEN a'));
      await expect(client.query(HIDDEN)).rejects.toMatchObject({ code: '0A000' });
      await client.end();
    });

    it('are found for a role that may not call age()', async () => {
      const superuser = await openClient(cluster.node(1).uri.replace(`//${cluster.role}@`, '//postgres@'));
      await superuser.query('REVOKE EXECUTE ON FUNCTION age(xid) FROM PUBLIC');
      const client = await openClient(cluster.node(1).uri);
      await client.query('LISTEN a');
      await expect(client.query(HIDDEN)).rejects.toMatchObject({ code: '0A000' });
      await superuser.query('GRANT EXECUTE ON FUNCTION age(xid) TO PUBLIC');
      await Promise.all([client.end(), superuser.end()]);
    });

    it('are not suspected after LISTEN, UNLISTEN or a rollback, and the check sends no messages', async () => {
      const client = await openClient(cluster.node(1).uri.replace(`//${cluster.role}@`, '//postgres@'));
      const notices: unknown[] = [];
      client.on('notice', ({ message }) => notices.push(message));
      await client.query(`SET log_min_duration_statement = 0; SET log_statement = 'all'`);
      await client.query(`BEGIN; SAVEPOINT s; ${HIDDEN}; ROLLBACK TO s; COMMIT`);
      for (const command of ['LISTEN a', 'LISTEN a', 'UNLISTEN a', 'UNLISTEN a', 'LISTEN a; UNLISTEN *']) {
        await client.query('SELECT run($1)', [command]);
        await client.query(command);
      }
      await client.query(`DO $$ BEGIN PERFORM run('LISTEN a'); COMMIT; PERFORM run('LISTEN a'); COMMIT; END $$`);
      const shown = `SELECT current_setting('client_min_messages') AS level, current_setting('trace_notify') AS traces`;
      expect((await client.query(shown)).rows).toEqual([{ level: 'notice', traces: 'off' }]);
      expect(notices).toEqual([]);
      await client.end();
    });
  });

  it('come from rules, with no result of their own, and also where no row is changed', async () => {
    await nodes[0].query('CREATE TABLE ruled (a int); CREATE TABLE copied (a int)');
    await nodes[0].query(
      `CREATE RULE i AS ON INSERT TO ruled DO (NOTIFY jobs, 'insert'; INSERT INTO copied VALUES (new.a))`,
    );
    await nodes[0].query({ name: 'rule', text: `CREATE RULE u AS ON UPDATE TO ruled DO ALSO NOTIFY jobs, 'update'` });
    await nodes[0].query(`DO $$ BEGIN CREATE RULE d AS ON DELETE TO ruled DO NOTIFY "Grüße"; END $$;
      SET LOCAL synchronous_commit = remote_apply`);
    expect(await nodes[1].query('INSERT INTO ruled VALUES (1), (2)')).toMatchObject({ rowCount: 2, fields: [] });
    expect(await nodes[1].query('UPDATE ruled SET a = 0 WHERE a = $1', [3])).toMatchObject({ rowCount: 0, fields: [] });
    expect((await nodes[1].query('DELETE FROM ruled RETURNING a')).rows).toEqual([{ a: 1 }, { a: 2 }]);
    const asLong = 'x'.repeat(RULE_COLUMN.length);
    expect((await nodes[1].query(`SELECT count(*)::int AS ${asLong} FROM copied`)).rows).toEqual([{ [asLong]: 2 }]);
    await all(['jobs insert', 'jobs update', 'Grüße ']);
  });

  it.each([
    ['speaks of a commit', `NOTIFY jobs, '%'; /* commit */`],
    ['takes an advisory lock', `PERFORM pg_advisory_xact_lock(1); NOTIFY jobs, '%';`],
    ['holds another one', `DO $i$ BEGIN NOTIFY jobs, '%'; END $i$;`],
    [
      'makes and calls a procedure',
      `CREATE OR REPLACE PROCEDURE p() LANGUAGE sql AS $i$ NOTIFY jobs, '%' $i$; CALL p();`,
    ],
  ])('come from a DO block that %s', async (name, body) => {
    const block = (payload: string): string => `DO $$ BEGIN ${body.replace('%', payload)} END $$`;
    await nodes[0].query(block('simple'));
    await nodes[0].query({ name, text: block('extended') });
    await nodes[0].query(`BEGIN; ${block('in a block')}; COMMIT`);
    await all(['jobs simple', 'jobs extended', 'jobs in a block']);
  });

  it.runIf(allowsOff)('are refused rather than garbled where a backslash escapes in ordinary strings', async () => {
    await nodes[0].query('SET standard_conforming_strings = off');
    await expect(nodes[0].query(String.raw`NOTIFY jobs, 'a\tb'`)).rejects.toMatchObject({ code: '0A000' });
    await nodes[0].query(String.raw`NOTIFY jobs, E'a\tb'`);
    await nodes[0].query('RESET standard_conforming_strings');
    await all(['jobs a\tb']);
  });

  it('fail as on one server', async () => {
    const refusal = (sql: string) => nodes[0].query(sql).then(() => 'nothing', String);
    expect(await refusal(`SELECT pg_notify('', 'x')`)).toContain('channel name cannot be empty');
    expect(await refusal(`SELECT pg_notify(NULL, 'x')`)).toContain('channel name cannot be empty');
    expect(await refusal(`SELECT pg_notify(repeat('x', 64), 'x')`)).toContain('channel name too long');
    expect(await refusal(`SELECT pg_notify('x', repeat('x', 8000))`)).toContain('payload string too long');
    expect(await refusal(`SELECT pg_notify(repeat('x', 63), repeat('x', 7999))`)).toBe('nothing');
  });

  it('of writes that bypass the proxy are PostgreSQL’s own', async () => {
    const direct = await openClient(cluster.node(1).postgresUri);
    await direct.query(`SELECT pg_notify('jobs', 'here')`);
    await direct.end();
    await waitFor('the listener of node 1 to hear it', () => received[0].length > 0);
    expect(received).toEqual([['jobs here'], [], []]);
  });

  it('of a group keep their transactions, senders and order, also on a node that catches up', async () => {
    const log: string[] = [];
    const behind = await listener(cluster.node(3).postgresUri, log);
    const senders = new Map<string | undefined, number>();
    nodes[0].on('notification', ({ payload, processId }) => senders.set(payload, processId));
    const entries = async (node: number): Promise<number> => {
      const page = await (await fetch(cluster.node(node).metrics)).text();
      return Number(/^pgmm_group_transactions_count (.*)$/m.exec(page)?.[1]);
    };
    const [clients, rounds] = [16, 6];
    const write = async (node: number): Promise<void> => {
      const own: string[] = [];
      const client = await listener(cluster.node(node).uri, own);
      const [{ pid }] = (await client.query<{ pid: number }>('SELECT pg_backend_pid() AS pid')).rows;
      await client.query('SET synchronous_commit = local');
      for (let round = 0; round < rounds; round++) {
        const payload = `${node} ${pid} ${round}`;
        const same = round % 2 === 0 ? `NOTIFY jobs, 'same';` : '';
        await client.query(`${same} NOTIFY jobs, '${payload}'; ${same}`);
        expect(own).toContain(`jobs ${payload}`);
      }
      await client.end();
    };
    await cluster.dev('kill', '3', 'proxy');
    const before = (await entries(1)) + (await entries(2));
    // Either donor then has groups of its own, and groups that it has replayed.
    await Promise.all(Array.from({ length: clients }, (_, i) => write(1 + (i % 2))));
    expect((await entries(1)) + (await entries(2)) - before).toBeLessThan(clients * rounds);
    await cluster.dev('start', '3');
    await cluster.ready();
    await nodes[0].query(`NOTIFY jobs, 'end'`);
    await waitFor('the last notification', () => [log, received[1]].every((one) => one.includes('jobs end')));
    await behind.end();
    expect(log).toHaveLength(1.5 * clients * rounds + 1);
    expect(received.slice(0, 2)).toEqual([log, log]);
    for (const [payload = '', sender] of senders)
      if (/^\d/.test(payload)) expect(payload.includes(` ${sender} `)).toBe(payload.startsWith('1'));
  });

  it('reach listeners on a node that rejoins', async () => {
    const log: string[] = [];
    const behind = await listener(cluster.node(3).postgresUri, log);
    await cluster.dev('kill', '3', 'proxy');
    await nodes[0].query('INSERT INTO jobs VALUES (30)');
    await cluster.dev('start', '3');
    await cluster.ready();
    await nodes[0].query('INSERT INTO jobs VALUES (31)');
    await waitFor('the listener behind node 3 to hear of both', () => log.includes('jobs 31'));
    await behind.end();
    expect(log).toEqual(['jobs 30', 'jobs 31']);
  });
});
