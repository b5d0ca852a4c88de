import { expect, it, onTestFinished, vi } from 'vitest';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { ServerConnection } from '../../../src/postgres/connection.ts';
import { errorCode } from '../../../src/postgres/errors.ts';
import { startPostgres } from '../../support/postgres.ts';

it('no timeout setting of the server ends a connection of the proxy', async () => {
  const server = await startPostgres();
  try {
    const client = await server.connect();
    const { rows } = await client.query<{ name: string }>(
      `SELECT name FROM pg_settings WHERE name ~ '^(idle_.*|statement|transaction|tcp_user)_timeout$' AND context = 'user'`,
    );
    for (const { name } of rows) await client.query(`ALTER ROLE postgres SET ${name} = '1h'`);
    const values = `SELECT setting FROM pg_settings WHERE name ~ '^(idle_.*|statement|transaction|tcp_user)_timeout$' AND context = 'user'`;
    await client.query(`ALTER ROLE postgres SET lock_timeout = '1ms'; ALTER ROLE postgres SET lc_messages = 'POSIX'`);
    await client.query(`ALTER ROLE postgres SET wal_sender_timeout = '1ms'`);
    if (server.major < 19) await client.query('ALTER ROLE postgres SET standard_conforming_strings = off');
    const options = { host: server.host, port: server.port, user: 'postgres', database: 'postgres' };
    const connection = await ServerConnection.connect({ ...options, applicationName: 'pgmm test' });
    const control = new ControlClient({ ...options, applicationName: 'pgmm test' });
    await control.connect();
    const walsender = await ServerConnection.connect({ ...options, applicationName: 'pgmm test', replication: true });
    try {
      // Messages must not be translated, because only an error's text says which process holds a replication origin.
      expect(await connection.query('SHOW lc_messages; SHOW lock_timeout')).toEqual([['C'], ['0']]);
      expect((await control.ask('SHOW lc_messages')).rows).toEqual([{ lc_messages: 'C' }]);
      // With standard_conforming_strings off, the patterns in the proxy's catalog queries would miss function calls.
      expect((await control.ask(String.raw`SELECT '1' ~ '\d' AS finds`)).rows).toEqual([{ finds: true }]);
      expect(await walsender.query('SHOW wal_sender_timeout')).toEqual([['1min']]);
      const none = rows.map(() => '0');
      expect((await connection.query(values)).map(([value]) => value)).toEqual(none);
      expect((await control.ask<{ setting: string }>(values)).rows.map(({ setting }) => setting)).toEqual(none);
    } finally {
      connection.end();
      walsender.end();
      await control.end();
    }
  } finally {
    await server.stop();
  }
});

it('a named statement can be executed after it has failed, or was deallocated', async () => {
  const server = await startPostgres();
  onTestFinished(() => server.stop());
  const options = { host: server.host, port: server.port, user: 'postgres', database: 'postgres' };
  const connection = await ServerConnection.connect({ ...options, applicationName: 'pgmm test' });
  onTestFinished(() => connection.end());
  const divide = (by: string) => connection.execute({ name: 'divide', text: 'SELECT n / $1 FROM public.t' }, [by]);
  await expect(divide('2')).rejects.toMatchObject({ sqlstate: '42P01' });
  await connection.query('CREATE TABLE public.t AS SELECT 6 AS n');
  await expect(divide('0')).rejects.toMatchObject({ sqlstate: '22012' });
  expect(await divide('2')).toEqual([['3']]);
  await connection.query('DEALLOCATE ALL');
  await expect(divide('2')).rejects.toMatchObject({ sqlstate: '26000' });
  expect(await divide('3')).toEqual([['2']]);
});

it('both kinds of connection reject with a PgError', async () => {
  const server = await startPostgres();
  const { host, port } = server;
  const options = { host, port, user: 'postgres', database: 'postgres', applicationName: 'pgmm test' };
  const failure = (work: Promise<unknown>): Promise<unknown> => work.catch((error: unknown) => error);
  const connectFailures = (database: string): Promise<unknown[]> =>
    Promise.all([
      failure(new ControlClient({ ...options, database }).connect()),
      failure(ServerConnection.connect({ ...options, database })),
    ]);
  const control = new ControlClient(options);
  try {
    for (const error of await connectFailures('missing')) expect(error).toMatchObject({ sqlstate: '3D000' });
    await control.connect();
    await control.ask('CREATE TABLE public.once (id int PRIMARY KEY)');
    const insert = 'INSERT INTO public.once VALUES (1), (1)';
    const duplicate = { sqlstate: '23505', detail: 'Key (id)=(1) already exists.', fields: { t: 'once' } };
    await expect(control.ask(insert)).rejects.toMatchObject(duplicate);
    await expect(control.query(insert)).rejects.toMatchObject(duplicate);
  } finally {
    await control.end();
    await server.stop();
  }
  await expect(control.ask('SELECT')).rejects.toMatchObject({ sqlstate: '08006' });
  const refused = await connectFailures('postgres');
  expect(refused).toMatchObject([{ sqlstate: '08006' }, { sqlstate: '08001' }]);
  expect(refused.map(errorCode)).toEqual(['ECONNREFUSED', 'ECONNREFUSED']);
});

it('simultaneous queries of a control connection run in turn, without a warning in the log', async () => {
  const server = await startPostgres();
  onTestFinished(() => server.stop());
  const { host, port } = server;
  const control = new ControlClient({ host, port, user: 'postgres', database: 'postgres', applicationName: 'test' });
  const warn = vi.spyOn(process, 'emitWarning');
  control.defer();
  expect((await control.ask('SHOW search_path')).rows).toEqual([{ search_path: 'pg_catalog, pg_temp' }]);
  const queries = ['SET app.step = 1', 'SELECT 1 / 0', 'SHOW app.step'].map((sql) => control.query(sql));
  expect(await Promise.allSettled(queries)).toMatchObject([
    { status: 'fulfilled' },
    { reason: { sqlstate: '22012' } },
    { value: { rows: [{ 'app.step': '1' }] } },
  ]);
  await control.end();
  expect(warn).not.toHaveBeenCalled();
});

it('a control connection that cannot pin its settings fails with the cause', async () => {
  const server = await startPostgres();
  onTestFinished(() => server.stop());
  const { host, port } = server;
  await (await server.connect()).query('CREATE ROLE app LOGIN; REVOKE EXECUTE ON FUNCTION set_config FROM PUBLIC');
  const control = new ControlClient({ host, port, user: 'app', database: 'postgres', applicationName: 'test' });
  control.defer();
  await expect(control.ask('SELECT')).rejects.toMatchObject({ sqlstate: '42501' });
});
