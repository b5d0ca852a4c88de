import { POSTGRES_MIGRATIONS, POSTGRES_MIGRATIONS_FOLDER, SEQUENCE_BLOCKS } from '../../upgrade/postgres/migrations.ts';
import { SqlLibrary } from '../module.ts';
import { readSqlFiles } from '../sql-files.ts';
import { VALUES } from './values.ts';

/** The schema and its basic tables. They are installed first, and then the objects that migrations need. */
const FIRST: readonly string[] = ['base/own-relations.sql', 'base/schema.sql'];

/** The files that SEQUENCE_BLOCKS needs. */
const BASE: readonly string[] = [
  'base/client-request.sql',
  'base/encodings.sql',
  'security/seal.sql',
  'base/own-rows.sql',
  'base/latest-snapshot.sql',
  'security/proxy-calls.sql',
  'base/messages.sql',
  'commit/explained-writes.sql',
  'replay/replica-identity.sql',
  'sequences/setval.sql',
  'sequences/touched.sql',
];

/** Every other SQL file, in the order of installation. */
const FILES: readonly string[] = [
  'sequences/keys.sql',
  'sequences/turns.sql',
  'security/write-guard.sql',
  // The ENABLE ALWAYS event triggers keep firing during an upgrade, and use their new function as soon as it is
  // installed. Every function that they call must therefore be installed before the trigger function itself.
  'triggers/unobserved.sql',
  'ddl/unknown-code.sql',
  'ddl/written-rows.sql',
  'ddl/unreported-effects.sql',
  'ddl/effects.sql',
  'ddl/custom-settings.sql',
  'ddl/attached-partitions.sql',
  'commit/catalog-writes.sql',
  'security/run-as.sql',
  'replay/identity-columns.sql',
  'security/user-code.sql',
  'security/table-owner.sql',
  'replay/tree-text.sql',
  'replay/exact-text.sql',
  'replay/corrections.sql',
  'replay/extra-rows.sql',
  'replay/stored-oids.sql',
  'replay/exact-values.sql',
  'replay/generated-columns.sql',
  'triggers/own-triggers.sql',
  'roles/renamed-roles.sql',
  'triggers/firing.sql',
  'ddl/chosen-names.sql',
  'ddl/type-oids.sql',
  'ddl/unreadable-types.sql',
  'ddl/type-oid-counter.sql',
  'ddl/enum-labels.sql',
  'ddl/hash-keys.sql',
  'ddl/new-types.sql',
  'temporary/dependencies.sql',
  'ddl/extensions.sql',
  'ddl/call-stack.sql',
  'ddl/outdated-snapshot.sql',
  'ddl/stored-names.sql',
  'temporary/objects.sql',
  'ddl/ddl.sql',
  'ddl/replication-setup.sql',
  'ddl/imported-tables.sql',
  'streams/subscriptions.sql',
  'replay/waived-checks.sql',
  'replay/replay-as.sql',
  'replay/table-info.sql',
  'locks/called-source.sql',
  'replay/partition-moves.sql',
  'ddl/second-run.sql',
  'ddl/writing-functions.sql',
  'ddl/rows.sql',
  'streams/refill.sql',
  'ddl/created-tables.sql',
  'ddl/rewrite.sql',
  'ddl/stored-defaults.sql',
  'transactions/outcome.sql',
  'large-objects/search.sql',
  'large-objects/capture.sql',
  'roles/undone-changes.sql',
  'roles/shared-objects.sql',
  'roles/passwords.sql',
  'roles/owners.sql',
  'ddl/clustered-indexes.sql',
  'large-objects/replay.sql',
  'monitoring/cluster-views.sql',
  'transactions/gate.sql',
  'monitoring/activity.sql',
  'monitoring/cluster-sessions.sql',
  'monitoring/row-versions.sql',
  'sequences/last-value.sql',
  'sequences/session-values.sql',
  'transactions/kept-cursors.sql',
  'triggers/user-event-triggers.sql',
  'transactions/two-phase.sql',
  'commit/final-check.sql',
  'locks/late-locks.sql',
  'locks/lock-reports.sql',
  'commit/early-triggers.sql',
  'security/own-access.sql',
  'commit/row-size.sql',
  'commit/locked-types.sql',
  'locks/locked-rows.sql',
  'ddl/row-descriptions.sql',
  'roles/missed-changes.sql',
  'ddl/schema-digest.sql',
  'commit/unseen-changes.sql',
  'transactions/unprepared.sql',
  'commit/probe.sql',
  'commit/savepoints.sql',
  'ddl/refresh.sql',
  'ddl/move-all.sql',
  'jobs/jobs.sql',
  'jobs/job-guard.sql',
  'jobs/cron.sql',
  'notifications/notify.sql',
  'notifications/listen.sql',
  'base/perform.sql',
  'streams/change-streams.sql',
  'monitoring/row-digests.sql',
  'repair/tables.sql',
  'temporary/privacy.sql',
  'temporary/tables.sql',
  'temporary/on-commit.sql',
  'temporary/catalog-changes.sql',
  'temporary/scopes.sql',
  'temporary/functions.sql',
  'base/own-objects.sql',
  'replay/session-state.sql',
  // These modules come last, because they alter the objects of all other modules.
  'base/pinned-settings.sql',
  'security/own-privileges.sql',
  // These files install nothing. They only define pieces of SQL for use elsewhere.
  'base/built-ins.sql',
  'base/session-marks.sql',
  'base/touched.sql',
  'ddl/copied-types.sql',
  'monitoring/row-text.sql',
  'security/restore-guard.sql',
  'security/superuser.sql',
  'triggers/trigger-functions.sql',
];

// Read all files as soon as this module is loaded. An upgrade may replace the package while the proxy runs, so a later
// read could get another version's SQL.
const read = (folder: URL, files: readonly string[]): Map<string, string> =>
  readSqlFiles(folder, files, { isBuilt: import.meta.url.endsWith('.js') });
const FOLDER = new URL('./', import.meta.url);
const library = new SqlLibrary(
  new Map([
    ...read(FOLDER, FIRST),
    ...read(POSTGRES_MIGRATIONS_FOLDER, POSTGRES_MIGRATIONS),
    ...read(FOLDER, BASE),
    ...read(POSTGRES_MIGRATIONS_FOLDER, SEQUENCE_BLOCKS),
    ...read(FOLDER, FILES),
  ]),
  VALUES,
);

export const MODULES = library.modules;

/** Returns the SQL of an `-- @export` section. The arguments are inserted as they are, without quoting. */
export const fragment = (name: string, ...args: string[]): string => library.fragment(name, args);
