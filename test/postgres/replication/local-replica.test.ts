import { EventEmitter, once } from 'node:events';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { DdlMessages } from '../../../src/catalog/ddl-message.ts';
import { checksumRecord, EMPTY_CHECKSUM } from '../../../src/commit/checksum.ts';
import { formatGid, parseGid } from '../../../src/commit/gid.ts';
import { DDL_PREFIX, NOTIFY_PREFIX } from '../../../src/postgres/message-prefixes.ts';
import { LocalReplica } from '../../../src/replication/local-replica.ts';
import type { ReplicaEvents } from '../../../src/replication/events.ts';
import { openSpool } from '../../support/spool.ts';
import { epoch, logIndex, nodeId } from '../../../src/runtime/ids.ts';
import { createLogger } from '../../../src/runtime/log.ts';
import type { SafetyNames } from '../../../src/sql/names.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';
import { onlySecret } from '../../support/secrets.ts';

const NODE = nodeId(1);
/** The replica decodes only transactions whose gid has this epoch. */
const OWN_EPOCH = epoch(9);
/** The sequence number of a transaction that the core has finished. */
const ENDED = 777;

describe('the local PostgreSQL', () => {
  let postgres: TestPostgres;
  const directory = makeTempDir('local-replica');

  beforeAll(async () => {
    postgres = await startPostgres();
    const client = await postgres.connect();
    await client.query('CREATE TABLE locked (id int PRIMARY KEY, v int)');
    await client.query('INSERT INTO locked VALUES (1, 0)');
    await client.end();
  });
  afterAll(async () => {
    await postgres.stop();
    removeTempDir(directory);
  });

  async function open(events: Partial<ReplicaEvents>, databases = ['postgres']): Promise<LocalReplica> {
    const nothing = () => undefined;
    return new LocalReplica({
      cluster: 'test',
      databases: () => Promise.resolve(databases.map((name) => ({ key: name, name }))),
      isDropped: () => false,
      database: {
        node: NODE,
        server: { host: postgres.host, port: postgres.port, user: 'postgres' },
        secrets: onlySecret('secret'),
        stride: 16,
        apply: { sessions: 1, statementCache: 10 },
        committers: 1,
        directory,
        dispatched: () => logIndex(0),
        retention: { wal: 1 << 30, time: 3_600_000 },
        guard: undefined,
      },
      order: 'strict',
      neededHistory: () => logIndex(0),
      spool: await openSpool({ directory: `${directory}/spool`, inline: 1000, memory: 1000 }),
      headStartFrom: Infinity,
      conflictCheckAfter: 1000,
      reconnectTimeout: 5000,
      log: createLogger('silent'),
      admission: { examine: () => Promise.resolve(), adopt: () => Promise.resolve() },
      isOwn: (gid) => parseGid(gid)?.epoch === OWN_EPOCH,
      mayCommit: (gid) => parseGid(gid)?.sequence !== ENDED,
      isAbandoned: () => false,
      waitsForAdvisoryLock: () => false,
      victim: nothing,
      impatientTables: () => Promise.resolve([]),
      events: {
        up: nothing,
        down: nothing,
        committed: nothing,
        applied: nothing,
        awaitAllMembers: () => Promise.resolve(),
        rolledBack: nothing,
        blocked: nothing,

        memberCommitted: nothing,
        decoded: nothing,
        undecodable: nothing,
        progress: nothing,
        partlyDecoded: () => undefined,
        decoding: nothing,
        bypass: nothing,
        unseen: nothing,
        readiness: nothing,
        replayed: nothing,
        headStartPeers: () => [],
        committedIndex: () => expect.unreachable(),
        sendToPeer: nothing,
        offeredChanges: () => expect.unreachable(),
        headStartReplayed: nothing,
        headStartEnded: nothing,
        headStartsChanged: nothing,
        jobsChanged: nothing,
        usesSchema: nothing,
        sequencesChanged: nothing,
        ...events,
      },
    });
  }

  it('is not reported as down when an invariant of the core fails', async () => {
    const broken = new Error('an invariant does not hold');
    const rejected = new Promise((resolve) => {
      // The test expects an unhandled rejection, so it suspends the other listeners, which would fail the run.
      const others = process.listeners('unhandledRejection');
      process.removeAllListeners('unhandledRejection');
      process.once('unhandledRejection', (reason) => {
        for (const one of others) process.on('unhandledRejection', one);
        resolve(reason);
      });
    });
    let downs = 0;
    const replica = await open({
      up: () => {
        throw broken;
      },
      down: () => (downs += 1),
    });
    replica.start();
    expect(await rejected).toBe(broken);
    expect(downs).toBe(0);
    await replica.stop();
  });

  it('can be disconnected while a commit is unanswered', async () => {
    let up = false;
    const replica = await open({ up: () => (up = true) });
    replica.start();
    await waitFor('it is up', () => up);
    const client = await postgres.connect();
    const gid = formatGid({ cluster: 'test', node: NODE, epoch: epoch(1), sequence: 1, clock: 1 });
    await client.query('BEGIN');
    await client.query(`SELECT pg_logical_emit_message(true, 'pgmm:gid', '${gid}')`);
    await client.query(`PREPARE TRANSACTION '${gid}'`);
    const { rows } = await client.query<{ pid: number }>(
      "SELECT pid FROM pg_stat_activity WHERE application_name LIKE '% committer'",
    );
    const [{ pid }] = rows;
    process.kill(pid, 'SIGSTOP');
    onTestFinished(() => void process.kill(pid, 'SIGCONT'));
    const dependsOn = logIndex(0);
    replica.requests.commit({
      index: logIndex(1),
      gid,
      names: [gid],
      database: 'postgres',
      time: 1,
      dependsOn,
      notify: false,
    });
    // The commit is sent within one event-loop iteration.
    await new Promise(setImmediate);
    await replica.stop();
    await client.end();
  });

  it('rolls back a transaction that the core aborts during the report of prepared ones', async () => {
    const client = await postgres.connect();
    const gid = formatGid({ cluster: 'test', node: NODE, epoch: epoch(1), sequence: 2, clock: 1 });
    await client.query(`BEGIN; INSERT INTO locked VALUES (7, 0); PREPARE TRANSACTION '${gid}'`);
    const rolledBack: string[] = [];
    const replica = await open({
      up: (_committed, _progress, prepared) => {
        for (const [one, database] of prepared) replica.requests.rollbackPrepared(one, database);
      },
      rolledBack: (one) => rolledBack.push(one),
    });
    replica.start();
    await waitFor('the core is told', () => rolledBack.includes(gid));
    expect((await client.query('SELECT FROM pg_prepared_xacts')).rowCount).toBe(0);
    await replica.stop();
    await client.end();
  });

  it('resumes the work in progress after its connections were terminated', async () => {
    let downs = 0;
    let ups = 0;
    const committed: number[] = [];
    const applied: [string, string | undefined][] = [];
    const replica = await open({
      up: () => (ups += 1),
      down: () => (downs += 1),
      committed: (index) => committed.push(index),
      applied: (gid, error) => applied.push([gid, error?.message]),
    });
    replica.start();
    onTestFinished(() => replica.stop());
    // Also wait for the slots, because the transactions that are prepared below would block their creation.
    await waitFor('it is ready', () => ups === 1 && replica.database('postgres')?.unready === undefined);
    const client = await postgres.connect();
    onTestFinished(() => client.end());
    const name = (sequence: number) =>
      formatGid({ cluster: 'test', node: NODE, epoch: epoch(2), sequence, clock: sequence });
    const commit = (index: number) => {
      const gid = name(index);
      replica.requests.commit({
        index: logIndex(index),
        gid,
        names: [gid],
        database: 'postgres',
        time: 1,
        dependsOn: logIndex(0),
        notify: false,
      });
    };
    for (const sequence of [11, 12, 13]) {
      await client.query('BEGIN');
      await client.query(`SELECT pg_logical_emit_message(true, 'pgmm:gid', '${name(sequence)}')`);
      await client.query(`PREPARE TRANSACTION '${name(sequence)}'`);
    }
    commit(11);
    await waitFor('the first is committed', () => committed.length === 1);
    // Pause the committer's backend, so that commit 12 is sent but unanswered when the connection ends.
    const { rows } = await client.query<{ pid: number }>(
      "SELECT pid FROM pg_stat_activity WHERE application_name LIKE '% committer'",
    );
    process.kill(rows[0].pid, 'SIGSTOP');
    commit(12);
    await new Promise(setImmediate);
    await client.query(
      "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE state = 'idle' AND pid <> pg_backend_pid()",
    );
    process.kill(rows[0].pid, 'SIGCONT');
    await waitFor('it has noticed', () => !replica.isUp);
    commit(13);
    const other = formatGid({ cluster: 'test', node: nodeId(2), epoch: epoch(2), sequence: 1, clock: 1 });
    replica.requests.apply(other, 'postgres', { type: 'inline', data: checksumRecord(other, EMPTY_CHECKSUM) });
    await waitFor('all is done', () => committed.length === 3 && applied.length === 1);
    expect(committed).toEqual([11, 12, 13]);
    expect(applied).toEqual([[other, undefined]]);
    const left = await client.query<{ gid: string }>('SELECT gid FROM pg_prepared_xacts');
    expect(left.rows).toEqual([{ gid: other }]);
    await client.query(`ROLLBACK PREPARED '${other}'`);
    expect({ ups, downs }).toEqual({ ups: 1, downs: 0 });
  });

  it('does not wait for the locks of a client before it reconnects', async () => {
    let downs = 0;
    let changes: Uint8Array | undefined;
    const applied: [string, string | undefined][] = [];
    const replica = await open({
      down: () => (downs += 1),
      decoded: (_gid, _database, data) => (changes = data),
      applied: (gid, error) => applied.push([gid, error?.message]),
    });
    replica.start();
    onTestFinished(() => replica.stop());
    await waitFor('it is ready', () => replica.isUp && replica.database('postgres')?.unready === undefined);
    const client = await postgres.connect();
    onTestFinished(() => client.end());
    const own = formatGid({ cluster: 'test', node: NODE, epoch: OWN_EPOCH, sequence: 1, clock: 1 });
    await client.query('BEGIN');
    await client.query('UPDATE locked SET v = 1');
    await client.query(`PREPARE TRANSACTION '${own}'`);
    await waitFor('its changes are known', () => changes !== undefined);
    await client.query(`ROLLBACK PREPARED '${own}'`);
    const holder = await postgres.connect();
    onTestFinished(() => holder.end());
    await holder.query('BEGIN');
    await holder.query('UPDATE locked SET v = 2');
    const other = formatGid({ cluster: 'test', node: nodeId(2), epoch: epoch(2), sequence: 2, clock: 1 });
    replica.requests.apply(other, 'postgres', { type: 'inline', members: [own], data: changes! });
    const waits = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND application_name = 'pgmm apply'";
    await waitFor('the replay waits', async () => (await client.query(waits)).rowCount === 1);
    await client.query(
      "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE state = 'idle' AND application_name LIKE 'pgmm %'",
    );
    await waitFor('it has noticed', () => !replica.isUp);
    await waitFor('it is in use again', () => replica.isUp);
    expect({ downs, applied }).toEqual({ downs: 0, applied: [] });
    await holder.query('ROLLBACK');
    await waitFor('it is replayed', () => applied.length === 1);
    expect(applied).toEqual([[other, undefined]]);
    await client.query(`ROLLBACK PREPARED '${other}'`);
  });

  it('eventually rolls back a transaction that PostgreSQL is still preparing', async () => {
    const rolledBack: string[] = [];
    const replica = await open({ rolledBack: (gid) => rolledBack.push(gid) });
    replica.start();
    onTestFinished(() => replica.stop());
    await waitFor('it is ready', () => replica.isUp && replica.database('postgres')?.unready === undefined);
    const client = await postgres.connect();
    onTestFinished(() => client.end());
    const preparing = await postgres.connect();
    onTestFinished(() => preparing.end());
    await client.query(`ALTER SYSTEM SET synchronous_standby_names = 'elsewhere'`);
    await client.query('SELECT pg_reload_conf()');
    const setting = "SELECT 1 FROM pg_settings WHERE name = 'synchronous_standby_names' AND setting <> ''";
    await waitFor('the setting is read', async () => (await client.query(setting)).rowCount === 1);
    // Commits wait for a standby only once the checkpointer has read the setting, which it does between checkpoints.
    for (let i = 0; i < 2; i++) await client.query('CHECKPOINT');
    const gid = formatGid({ cluster: 'test', node: NODE, epoch: epoch(3), sequence: 1, clock: 1 });
    await preparing.query('BEGIN');
    await preparing.query(`SELECT pg_logical_emit_message(true, 'pgmm:gid', '${gid}')`);
    const prepared = preparing.query(`PREPARE TRANSACTION '${gid}'`);
    const waits = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    await waitFor('it waits for a standby', async () => (await client.query(waits)).rowCount === 1);
    replica.requests.rollbackPrepared(gid, 'postgres');
    const refused =
      "SELECT 1 FROM pg_stat_activity WHERE query LIKE 'ROLLBACK PREPARED%' AND state = 'idle' AND pid <> pg_backend_pid()";
    await waitFor('it has been tried', async () => (await client.query(refused)).rowCount === 1);
    expect(rolledBack).toEqual([]);
    await client.query('ALTER SYSTEM RESET synchronous_standby_names');
    await client.query('SELECT pg_reload_conf()');
    await prepared;
    await waitFor('it is rolled back', () => rolledBack.length === 1);
    expect((await client.query('SELECT 1 FROM pg_prepared_xacts')).rowCount).toBe(0);
  });

  it('commits and rolls back in the right database during a reconnection', async () => {
    let downs = 0;
    const committed: number[] = [];
    const rolledBack: string[] = [];
    const client = await postgres.connect();
    onTestFinished(() => client.end());
    await client.query('CREATE DATABASE second');
    const replica = await open(
      {
        down: () => (downs += 1),
        committed: (index) => committed.push(index),
        rolledBack: (gid) => rolledBack.push(gid),
      },
      ['postgres', 'second'],
    );
    replica.start();
    onTestFinished(() => replica.stop());
    const isReady = () =>
      replica.isUp && ['postgres', 'second'].every((name) => replica.database(name)?.unready === undefined);
    await waitFor('it is ready', isReady);
    const second = await postgres.connect({ database: 'second' });
    onTestFinished(() => second.end());
    const name = (sequence: number) =>
      formatGid({ cluster: 'test', node: nodeId(2), epoch: epoch(4), sequence, clock: sequence });
    const end = async () => {
      await client.query(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'second' AND application_name LIKE 'pgmm %'",
      );
      await waitFor('it has noticed', () => replica.database('second') === undefined);
    };
    for (const sequence of [101, 102]) {
      await second.query('BEGIN');
      await second.query(`SELECT pg_logical_emit_message(true, 'pgmm:gid', '${name(sequence)}')`);
      await second.query(`PREPARE TRANSACTION '${name(sequence)}'`);
    }
    await end();
    replica.requests.rollbackPrepared(name(101), 'second');
    await waitFor('the first is rolled back', () => rolledBack.length === 1);
    await waitFor('it is ready', () => isReady() && replica.database('second') !== undefined);
    await end();
    replica.requests.commit({
      index: logIndex(102),
      gid: name(102),
      names: [name(102)],
      database: 'second',
      time: 1,
      dependsOn: logIndex(0),
      notify: false,
    });
    await waitFor('the second is committed', () => committed.length === 1);
    expect((await client.query('SELECT 1 FROM pg_prepared_xacts')).rowCount).toBe(0);
    expect(downs).toBe(0);
  });

  it('continues after losing all connections, before it has reconnected to idle databases', async () => {
    const events: string[] = [];
    const client = await postgres.connect();
    onTestFinished(() => client.end());
    await client.query('CREATE DATABASE slow');
    const names = ['postgres', 'slow', 'second'];
    const replica = await open(
      {
        up: () => events.push('up'),
        down: () => events.push('down'),
        applied: (_gid, error) => events.push(error?.message ?? 'applied'),
        rolledBack: () => events.push('rolled back'),
      },
      names,
    );
    replica.start();
    onTestFinished(() => replica.stop());
    const isThere = (name: string) => replica.database(name) !== undefined && !replica.database(name)?.unready;
    await waitFor('it is ready', () => events.length === 1 && names.every(isThere));
    // This lock keeps the replica from reconnecting to `slow`, which imitates the delay of dozens of idle databases.
    const slow = await postgres.connect({ database: 'slow' });
    onTestFinished(() => slow.end());
    await slow.query('BEGIN; LOCK multimaster.installation');
    const lost = replica.database('postgres');
    await client.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'pgmm %'");
    await waitFor('it goes on', () => events.length > 1 || (replica.isUp && replica.database('postgres') !== lost));
    const gid = formatGid({ cluster: 'test', node: nodeId(2), epoch: epoch(5), sequence: 1, clock: 1 });
    replica.requests.apply(gid, 'second', { type: 'inline', data: checksumRecord(gid, EMPTY_CHECKSUM) });
    await waitFor('it is replayed', () => events.length > 1);
    expect(events).toEqual(['up', 'applied']);
    expect((await client.query('SELECT database FROM pg_prepared_xacts')).rows).toEqual([{ database: 'second' }]);
    expect([replica.database('slow'), replica.databases.toSorted()]).toEqual([undefined, names.toSorted()]);
    replica.requests.rollbackPrepared(gid, 'second');
    await waitFor('it is rolled back', () => events.length > 2);
    // recover() reports PostgreSQL's commit state only when all databases are connected.
    replica.recover();
    await slow.query('ROLLBACK');
    await waitFor('it has been looked at', () => events.length > 3);
    expect([events.slice(2), names.every(isThere)]).toEqual([['rolled back', 'up'], true]);
  });

  it('notifies all databases of a change of roles before it reports the commit', async () => {
    const client = await postgres.connect();
    onTestFinished(() => client.end());
    await client.query('CREATE DATABASE elsewhere');
    await client.query('CREATE ROLE chief');
    const events = new EventEmitter();
    const safety = (): SafetyNames | undefined => replica.database('elsewhere')?.safety;
    const replica = await open(
      {
        up: () => events.emit('up'),
        decoded: (_gid, _database, data) => events.emit('decoded', data),
        rolledBack: () => events.emit('rolled back'),
        applied: (_gid, error) => events.emit('applied', error),
        committed: () => events.emit('committed', safety()),
      },
      ['postgres', 'elsewhere'],
    );
    replica.start();
    onTestFinished(() => replica.stop());
    await once(events, 'up');
    await waitFor(
      'it is ready',
      () => replica.database('postgres')?.unready === undefined && 'sideEffects' in safety()!,
    );

    let sequence = 1000;
    async function isNoticed(statement: string, isInFunction: boolean, isReplayed: boolean): Promise<boolean> {
      const gid = formatGid({ cluster: 'test', node: NODE, epoch: OWN_EPOCH, sequence: ++sequence, clock: 1 });
      const ddl = {
        statement,
        role: 'postgres',
        sessionRole: 'postgres',
        settings: { search_path: '"$user", public' },
      };
      const message = new DdlMessages('secret').encode(gid, 0, ddl);
      await client.query('BEGIN');
      if (isInFunction) await client.query('SELECT multimaster.run_on_others($1)', [statement]);
      else await client.query('SELECT pg_logical_emit_message(true, $1, $2::text)', [DDL_PREFIX, message]);
      const [decoded] = await Promise.all([once(events, 'decoded'), client.query(`PREPARE TRANSACTION '${gid}'`)]);
      if (isReplayed) {
        replica.requests.rollbackPrepared(gid, 'postgres');
        await once(events, 'rolled back');
        replica.release(gid);
        replica.requests.apply(gid, 'postgres', { type: 'inline', data: decoded[0] as Buffer });
        expect(await once(events, 'applied')).toEqual([undefined]);
      }
      const before = safety();
      const [index, dependsOn] = [logIndex(sequence), logIndex(0)];
      replica.requests.commit({ index, gid, names: [gid], database: 'postgres', time: 1, dependsOn, notify: false });
      return (await once(events, 'committed'))[0] !== before;
    }
    for (const isReplayed of [false, true]) {
      expect(await isNoticed('ALTER\nROLE"chief" NOSUPERUSER', false, isReplayed)).toBe(true);
      expect(await isNoticed('ALTER ROLE chief NOSUPERUSER', true, isReplayed)).toBe(true);
      expect(await isNoticed('CREATE TABLE users (role_id int)', false, isReplayed)).toBe(false);
    }
  });

  it('is unavailable, with the reason, while it would wait for the proxy as a synchronous standby', async () => {
    const events: string[] = [];
    const replica = await open({ up: () => events.push('up'), down: () => events.push('down') });
    replica.start();
    onTestFinished(() => replica.stop());
    await waitFor('it is up', () => events.length === 1);
    const client = await postgres.connect();
    onTestFinished(() => client.end());
    await client.query(`ALTER SYSTEM SET synchronous_standby_names = '*'`);
    await client.query('SELECT pg_reload_conf()');
    await waitFor('it says so', () => replica.problem?.startsWith(`synchronous_standby_names = '*'`) === true);
    await client.query('ALTER SYSTEM RESET synchronous_standby_names');
    await client.query('SELECT pg_reload_conf()');
    await waitFor('it is up again', () => events.length === 3);
    expect(events).toEqual(['up', 'down', 'up']);
  });

  it('keeps no notifications of a transaction that is decoded after its end', async () => {
    const decoded: string[] = [];
    const replica = await open({ decoded: (gid) => decoded.push(gid) });
    replica.start();
    onTestFinished(() => replica.stop());
    await waitFor('it is ready', () => replica.isUp && replica.database('postgres')?.unready === undefined);
    const client = await postgres.connect();
    onTestFinished(() => client.end());
    const notifications = replica.notificationsOf('postgres');
    for (const sequence of [ENDED, ENDED + 1]) {
      const gid = formatGid({ cluster: 'test', node: NODE, epoch: OWN_EPOCH, sequence, clock: 1 });
      await client.query('BEGIN');
      await client.query('SELECT pg_logical_emit_message(true, $1, $2::bytea)', [NOTIFY_PREFIX, Buffer.from('c\0')]);
      await client.query(`PREPARE TRANSACTION '${gid}'`);
      await waitFor('it is decoded', () => decoded.includes(gid));
      await client.query(`ROLLBACK PREPARED '${gid}'`);
      notifications.committed(gid);
      expect(notifications.areDue).toBe(sequence !== ENDED);
    }
  });
});
