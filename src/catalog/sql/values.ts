import { ESCAPE_BASE } from '../../postgres/encoding/codec.ts';
import {
  ALL_PREFIXES,
  ANALYZED_PREFIX,
  CHECKED_PREFIX,
  CORRECTION_PREFIX,
  DDL_PREFIX,
  DIGEST_PREFIX,
  EFFECTS_PREFIX,
  END_PREFIX,
  EXPLAINED_PREFIX,
  GENERATED_PREFIX,
  GID_PREFIX,
  UNPREPARED_PREFIX,
  MAY_SKIP_PREFIX,
  NOTIFY_PREFIX,
  RESERVED_PREFIX,
  SEQUENCES_PREFIX,
  STORED_NAME_PREFIX,
  SUBSCRIBED_PREFIX,
  TYPE_PREFIX,
  UNCHECKED_PREFIX,
} from '../../postgres/message-prefixes.ts';
import { REPORT_LOCKS } from '../../sql/advisory-locks/advisory.ts';
import { keptAsNotice } from '../../sql/schema/event-triggers.ts';
import { MAX_SCHEMA_BYTES } from '../../sql/schema/size-limit.ts';
import { ACTIVITY_NOTICE, ADVISORY_LOCK_NOTICE, TAG_NOTICE, TEMPORARY_LOCKING_NOTICE } from '../../sql/kinds.ts';
import { FRESH_FUNCTIONS } from '../../sql/scopes/schema.ts';
import { USE_A_MEMBER } from '../../sql/standby.ts';
import { IS_UNKNOWN_CODE } from '../compiled-functions.ts';
import { DESCRIPTION_FORMAT } from '../descriptions/catalogs.ts';
import { DESCRIBED_CATALOGS, describeRows } from '../descriptions/describe-rows.ts';
import { STREAMING_THRESHOLD } from '../unprepared-message.ts';
import type { Values } from '../module.ts';
import { IN_BLOCKS, SEQUENCES } from '../../upgrade/readers/sequence-scheme.ts';
import { STATEMENT_SETTINGS } from '../statement-settings.ts';
import {
  changedRows,
  LARGE_OBJECT_ROWS,
  PROBED_CATALOGS,
  ROLE_AND_DATABASE_ROWS,
  SCHEMA_CATALOGS,
  SHARED_ROWS,
} from './commit/row-counts.ts';
import {
  COPY_BLOCKED,
  CRON_JOBS,
  EXTRA_ROWS,
  GATE_SQLSTATE,
  GENERATED_DIFFERS,
  LEAST_TIME,
  READABLE_LEAST_TIME,
  GENERATED_TRIGGER,
  IDENTITY_VALUES,
  INSTALLING,
  LATE_SEQUENCES,
  LOCKED_ROWS_CURSOR,
  ON_BEHALF_MARK,
  ON_FOLLOWER,
  PIDS_PER_NODE,
  PREPARED_SETTING,
  PROXY_MARK,
  CLIENT_ADDRESS,
  SINGLE_REQUEST,
  ROLE_CHANGED,
  SENDER_CHANNEL,
  SLOT,
  WRITER_DETAIL,
  WRITER_HINT,
} from './constants.ts';
import { ALIAS_CLASS, ALIAS_COLUMNS } from './locks/locked-rows.ts';
import { TRIGGER_NAMES, TYPE_TRIGGER } from './triggers/event-triggers.ts';

/** Values for placeholders in the .sql files. They are defined here because TypeScript also uses or computes them. */
export const VALUES: Values = {
  ALL_PREFIXES: ALL_PREFIXES.join(','),
  MAX_SCHEMA_BYTES,
  ANALYZED_PREFIX,
  CHECKED_PREFIX,
  CORRECTION_PREFIX,
  DDL_PREFIX,
  DIGEST_PREFIX,
  EFFECTS_PREFIX,
  END_PREFIX,
  EXPLAINED_PREFIX,
  GENERATED_PREFIX,
  GID_PREFIX,
  HELD_PREFIX: UNPREPARED_PREFIX,
  MAY_SKIP_PREFIX,
  NOTIFY_PREFIX,
  RESERVED_PREFIX,
  SEQUENCES_PREFIX,
  STORED_NAME_PREFIX,
  SUBSCRIBED_PREFIX,
  TYPE_PREFIX,
  UNCHECKED_PREFIX,

  COPY_BLOCKED,
  CRON_JOBS,
  EXTRA_ROWS,
  GATE_SQLSTATE,
  GENERATED_DIFFERS,
  LEAST_TIME,
  READABLE_LEAST_TIME,
  GENERATED_TRIGGER,
  IDENTITY_VALUES,
  INSTALLING,
  LATE_SEQUENCES,
  LOCKED_ROWS_CURSOR,
  ON_BEHALF_MARK,
  PIDS_PER_NODE,
  PREPARED_SETTING,
  PROXY_MARK,
  CLIENT_ADDRESS,
  SINGLE_REQUEST,
  ROLE_CHANGED,
  SENDER_CHANNEL,
  SLOT,
  WRITER_DETAIL,
  WRITER_HINT,
  SEQUENCES,
  ACTIVITY_NOTICE,
  ADVISORY_LOCK_NOTICE,
  TAG_NOTICE,
  TEMPORARY_LOCKING_NOTICE,
  FRESH_FUNCTIONS: FRESH_FUNCTIONS.source,

  // Bytes that cannot be converted to UTF-8 are escaped as private-use characters (postgres/encoding/codec.ts). For
  // byte b, the character's four UTF-8 bytes, read as one number, are ESCAPE_UTF8 + (b >> 6) * 256 + (b & 63).
  ESCAPE_UTF8: Buffer.from(String.fromCodePoint(ESCAPE_BASE)).readUInt32BE(),
  REPORT_LOCKS,
  ON_FOLLOWER,
  USE_A_MEMBER,
  IN_BLOCKS: JSON.stringify(IN_BLOCKS),
  STATEMENT_SETTINGS: `{${STATEMENT_SETTINGS.join(',')}}`,
  STREAM_FROM_KB: STREAMING_THRESHOLD / 1024,

  ALIAS_CLASS,
  ALIAS_COLUMNS,
  DESCRIBED_CATALOGS,
  DESCRIPTION_FORMAT,
  describeRows,
  IS_UNKNOWN_CODE,
  keptAsNotice,
  changedRows,
  LARGE_OBJECT_ROWS,
  PROBED_CATALOGS,
  ROLE_AND_DATABASE_ROWS,
  SCHEMA_CATALOGS,
  SHARED_ROWS,
  TRIGGER_NAMES,
  TYPE_TRIGGER,
};
