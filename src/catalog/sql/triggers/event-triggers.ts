/** An event trigger that the proxy installs. */
export interface EventTrigger {
  readonly name: string;
  readonly event: 'ddl_command_start' | 'ddl_command_end' | 'sql_drop' | 'table_rewrite';
  /** The name of the trigger's function in schema multimaster. */
  readonly calls: string;
  /** Whether the trigger is ENABLE ALWAYS, and so also fires during replay. Otherwise it fires only on the origin. */
  readonly always: boolean;
  /** The command tags for which the trigger fires. By default it fires for all. */
  readonly tags?: readonly string[];
}

/** The trigger that gives new types their OIDs. The tilde makes it fire after the event triggers of users. */
export const TYPE_TRIGGER = '~multimaster_90_types';

/** The commands that create types, including the row types of relations. */
const TYPE_TAGS = [
  ...['TYPE', 'DOMAIN', 'TABLE', 'TABLE AS', 'FOREIGN TABLE', 'VIEW', 'MATERIALIZED VIEW', 'SCHEMA'].map(
    (kind) => `CREATE ${kind}`,
  ),
  'SELECT INTO',
  'IMPORT FOREIGN SCHEMA',
];

/**
 * PostgreSQL fires the triggers of an event in the order of their names. A leading underscore sorts before lowercase
 * letters, so those triggers fire before the event triggers of users.
 */
export const EVENT_TRIGGERS: readonly EventTrigger[] = [
  { name: 'multimaster_04_catalogs', event: 'ddl_command_start', calls: 'on_catalog_locks', always: true },
  { name: '_multimaster_00_catalogs', event: 'ddl_command_end', calls: 'on_catalog_locks', always: true },
  { name: 'multimaster_05_own', event: 'ddl_command_start', calls: 'on_own_start', always: false },
  { name: '_multimaster_01_caller', event: 'ddl_command_end', calls: 'on_ddl_caller', always: false },
  { name: '_multimaster_02_statement', event: 'ddl_command_end', calls: 'on_ddl_statement', always: false },
  { name: '_multimaster_03_second_run', event: 'ddl_command_end', calls: 'on_second_run', always: false },
  { name: 'multimaster_05_caller', event: 'ddl_command_start', calls: 'on_ddl_caller', always: false },
  { name: 'multimaster_10_start', event: 'ddl_command_start', calls: 'on_ddl_start', always: false },
  { name: 'multimaster_15_all_triggers', event: 'ddl_command_start', calls: 'on_all_triggers', always: true },
  { name: 'multimaster_20_rewrite', event: 'table_rewrite', calls: 'on_table_rewrite', always: false },
  { name: 'multimaster_30_drop_check', event: 'sql_drop', calls: 'on_drop_check', always: false },
  { name: 'multimaster_40_drop', event: 'sql_drop', calls: 'on_drop', always: true },
  { name: 'multimaster_45_own', event: 'ddl_command_end', calls: 'on_own_check', always: false },
  { name: 'multimaster_46_writing', event: 'ddl_command_end', calls: 'on_writing_function', always: false },
  { name: 'multimaster_47_rows', event: 'ddl_command_end', calls: 'on_rows', always: false },
  { name: 'multimaster_50_check', event: 'ddl_command_end', calls: 'on_ddl_check', always: false },
  { name: 'multimaster_55_all_triggers', event: 'ddl_command_end', calls: 'on_all_triggers', always: true },
  { name: 'multimaster_60_end', event: 'ddl_command_end', calls: 'on_ddl_end', always: true },
  { name: 'multimaster_70_subscription', event: 'ddl_command_start', calls: 'on_subscription', always: true },
  { name: 'multimaster_71_subscription', event: 'ddl_command_end', calls: 'on_subscription', always: true },
  {
    name: TYPE_TRIGGER,
    event: 'ddl_command_end',
    calls: 'on_new_type',
    always: false,
    tags: TYPE_TAGS,
  },
];

/** The names of the event triggers, as a comma-separated list of SQL literals. */
export const TRIGGER_NAMES = EVENT_TRIGGERS.map(({ name }) => `'${name}'`).join(', ');
