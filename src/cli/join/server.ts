import type { Welcome } from '../../features/join/welcome.ts';
import type { PostgresConfig } from '../../config/schema.ts';
import { connect } from '../../postgres/connect.ts';
import { isSameValue, readPortableSettings } from '../../postgres/server-profile.ts';
import { escapeIdentifier, escapeLiteral } from 'pg';
import type { Print } from '../progress.ts';
import { copyHostRules } from './host-rules.ts';
import { identifiersIn, readName } from '../../runtime/sql-text.ts';

export interface Permission {
  /** Whether the command may run ALTER SYSTEM. */
  readonly alters: boolean;
  /** Whether the command may edit pg_hba.conf. */
  readonly editsRules: boolean;
  readonly print: Print;
}

/** Formats a value for ALTER SYSTEM. search_path is a list, whose elements must be separate literals. */
const valueOf = (name: string, value: string): string =>
  name === 'search_path'
    ? identifiersIn(value)
        .map((one) => escapeLiteral(readName(one)))
        .join(', ') || "''"
    : escapeLiteral(value);

/**
 * Copies a member's settings and pg_hba.conf host lines to the local server. Changes that `permission` does not allow
 * are printed for the operator instead.
 */
export async function alignServer(postgres: PostgresConfig, member: Welcome, permission: Permission): Promise<void> {
  const { alters, editsRules, print } = permission;
  const client = await connect({ postgres }, postgres.database, 'pgmm command');
  try {
    const { rows } = await client.ask<{ name: string; setting: string }>(
      'SELECT pg_catalog.lower(name) AS name, setting FROM pg_catalog.pg_settings',
    );
    const present = new Map([
      ...rows.map(({ name, setting }) => [name, setting] as const),
      ...(await readPortableSettings(client)),
    ]);
    for (const [name, value] of member.settings) {
      const here = present.get(name);
      if (here === undefined) print(`warning: the cluster sets ${name}, which this PostgreSQL does not have`);
      if (here === undefined || isSameValue(here, value)) continue;
      const shown = /^\w+$/.test(name) ? name : escapeIdentifier(name);
      const statement = `ALTER SYSTEM SET ${shown} = ${valueOf(name, value)};`;
      print(`PostgreSQL: ${name} differs from the cluster's\n  ${alters ? 'set' : 'to be set'}: ${statement}`);
      if (alters) await client.ask(statement);
    }
    await copyHostRules(client, member, editsRules, print);
    if (alters) await client.ask('SELECT pg_catalog.pg_reload_conf()');
  } finally {
    await client.end();
  }
}
