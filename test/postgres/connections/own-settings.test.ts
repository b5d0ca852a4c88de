import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { STATEMENT_SETTINGS } from '../../../src/catalog/statement-settings.ts';
import { WorkSession, type WorkSessionOptions } from '../../../src/features/jobs/work-session.ts';
import { ServerConnection } from '../../../src/postgres/connection.ts';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { NEWER_PINNED_SETTINGS, PINNED_SETTINGS } from '../../../src/postgres/own-session.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';

/** Settings that a database owner can set and the proxy's own connections do not pin, grouped by why that is safe. */
const HARMLESS: Readonly<Record<string, string>> = {
  'chooses among plans with the same result': `enable_* geqo* jit_* cpu_* min_parallel_* parallel_* *_page_cost
    *_collapse_limit constraint_exclusion cursor_tuple_fraction default_statistics_target plan_cache_mode
    recursive_worktable_factor effective_cache_size force_parallel_mode debug_parallel_query optimize_bounded_sort
    synchronize_seqscans min_eager_agg_group_size`,
  'limits resources': `*work_mem max_parallel_* *_io_concurrency hash_mem_multiplier temp_buffers temp_tablespaces
    backend_flush_after io_combine_limit file_copy_method gin_pending_list_limit commit_siblings wal_skip_threshold
    default_toast_compression`,
  'tunes VACUUM': 'vacuum_*',
  'changes only what is logged': `debug_print_* trace_* debug_pretty_print log_parameter_max_length_on_error
    escape_string_warning md5_password_warnings`,
  'is a parameter of the startup packet': 'application_name client_encoding',
  'is pinned for a walsender': 'wal_sender_timeout',
  'limits a wait at shutdown, after which the slot still has the changes': 'wal_sender_shutdown_timeout',
  'is read only by WAL receivers and apply workers': 'wal_receiver_timeout',
  'is never off, and any other value flushes': 'synchronous_commit',
  'is reset by every transaction': 'transaction_deferrable transaction_isolation transaction_read_only',
  'does not apply to a superuser': 'row_security createrole_self_grant',
  "is read only by users' expressions and schema statements, which bring their own": `default_text_search_config
    lc_numeric lc_time timezone_abbreviations password_encryption scram_iterations icu_validation_level
    composite_type_mismatch check_function_bodies`,
  'changes only when a large transaction is decoded': 'debug_logical_replication_streaming logical_replication_mode',
  'has only one value': 'default_with_oids ssl_renegotiation_limit',
};

const HARMLESS_NAME = new RegExp(
  `^(${Object.values(HARMLESS).join(' ').replaceAll('*', '.*').split(/\s+/).join('|')})$`,
);

/** A value other than the pinned one for every pinned setting. */
const OTHER: Readonly<Record<keyof typeof PINNED_SETTINGS | keyof typeof NEWER_PINNED_SETTINGS, string>> = {
  statement_timeout: '1h',
  lock_timeout: '1h',
  idle_session_timeout: '1h',
  idle_in_transaction_session_timeout: '1h',
  transaction_timeout: '1h',
  client_connection_check_interval: '1h',
  tcp_user_timeout: '1h',
  tcp_keepalives_idle: '77',
  tcp_keepalives_interval: '77',
  tcp_keepalives_count: '77',
  role: 'keeper',
  search_path: 'public, pg_catalog',
  local_preload_libraries: 'missing',
  exit_on_error: 'on',
  client_min_messages: 'debug1',
  default_transaction_isolation: 'serializable',
  default_transaction_read_only: 'on',
  default_transaction_deferrable: 'on',
  standard_conforming_strings: 'off',
  backslash_quote: 'off',
  transform_null_equals: 'on',
  DateStyle: 'German',
  IntervalStyle: 'iso_8601',
  TimeZone: 'Asia/Kolkata',
  array_nulls: 'off',
  bytea_output: 'escape',
  extra_float_digits: '-10',
  lc_monetary: 'POSIX',
  quote_all_identifiers: 'on',
  xmlbinary: 'hex',
  xmloption: 'document',
  gin_fuzzy_search_limit: '1',
  default_table_access_method: 'other',
  default_tablespace: 'pg_global',
  jit: 'on',
  'multimaster.guard': 'on',
  restrict_nonsystem_relation_kind: 'view',
  stats_fetch_consistency: 'snapshot',
};

/** From PostgreSQL 19 on, standard_conforming_strings has only one value. */
const otherOn = ({ major }: TestPostgres, name: keyof typeof OTHER): string =>
  name === 'standard_conforming_strings' && major >= 19 ? 'on' : OTHER[name];

describe.each(BOTH_VERSIONS)("the proxy's own connections on $name", ({ postgresBin: bin }) => {
  let server: TestPostgres;

  beforeAll(async () => {
    server = await startPostgres({ bin });
  });
  afterAll(() => server.stop());

  it('pin every setting that an ordinary role can change, or have a reason not to', async () => {
    const client = await server.connect();
    const { rows } = await client.query<{ name: string }>(
      `SELECT name FROM pg_settings WHERE context = 'user' AND name NOT LIKE '%.%' ORDER BY name`,
    );
    const isPinned = (name: string): boolean => name in PINNED_SETTINGS || name in NEWER_PINNED_SETTINGS;
    expect(rows.length).toBeGreaterThan(100);
    expect(rows.map(({ name }) => name).filter((name) => !isPinned(name) && !HARMLESS_NAME.test(name))).toEqual([]);
  });

  it('have the same settings whatever the owner of the database has set', async () => {
    const admin = await server.connect();
    await admin.query('CREATE ROLE keeper; CREATE ACCESS METHOD other TYPE TABLE HANDLER heap_tableam_handler');
    await admin.query('CREATE DATABASE kept OWNER keeper');
    const { rows } = await admin.query<{ name: string }>(
      'SELECT name FROM unnest($1::text[]) name WHERE current_setting(name, true) IS NOT NULL',
      [Object.keys(OTHER)],
    );
    const names = rows.map(({ name }) => name as keyof typeof OTHER);
    const { host, port } = server;
    const options = { host, port, user: 'postgres', database: 'kept', applicationName: 'pgmm test' };
    const show = `SELECT current_user, pg_catalog.current_setting('synchronous_commit') = 'off' AS is_lazy,
      ${names.map((name) => `pg_catalog.current_setting('${name}') AS "${name}"`).join(', ')}`;
    const settings = async (): Promise<unknown[]> => {
      const control = new ControlClient(options);
      await control.connect();
      const connection = await ServerConnection.connect(options);
      const walsender = await ServerConnection.connect({ ...options, replication: true });
      const shown = [(await control.ask(show)).rows, await connection.query(show), await walsender.query(show)];
      connection.end();
      walsender.end();
      await control.end();
      return shown;
    };
    const before = await settings();
    await admin.query('SET ROLE keeper; ALTER DATABASE kept SET synchronous_commit = off');
    for (const name of names) await admin.query(`ALTER DATABASE kept SET ${name} = '${otherOn(server, name)}'`);
    expect(await settings()).toEqual(before);
  });

  it("apply the settings of a job's client only under the client's role", async () => {
    await (await server.connect()).query('CREATE ROLE builder');
    const names = STATEMENT_SETTINGS.filter((name) => name in PINNED_SETTINGS) as (keyof typeof PINNED_SETTINGS)[];
    const settings = Object.fromEntries(names.map((name) => [name, otherOn(server, name)]));
    settings['default_table_access_method'] = 'heap';
    const { host, port } = server;
    const session = await WorkSession.open({
      connect: () => new ControlClient({ host, port, user: 'postgres', database: 'postgres', applicationName: 'job' }),
      registry: { add: () => undefined, remove: () => undefined },
      command: { job: { action: 'create-index' }, role: 'builder', sessionRole: 'builder', settings },
      notice: () => undefined,
    } as unknown as WorkSessionOptions);
    const show = `SELECT current_user, ${names.map((name) => `current_setting('${name}') AS ${name}`).join(', ')}`;
    const before = await session.run(show);
    expect(before).toMatchObject([{ current_user: 'postgres', search_path: 'pg_catalog, pg_temp' }]);
    expect(await session.runAsClient(show)).toMatchObject([
      {
        current_user: 'builder',
        search_path: 'public, pg_catalog',
        standard_conforming_strings: otherOn(server, 'standard_conforming_strings'),
      },
    ]);
    await expect(session.runAsClient('SELECT 1 / 0')).rejects.toMatchObject({ sqlstate: '22012' });
    expect(await session.run(show)).toEqual(before);
    await session.close();
  });
});
