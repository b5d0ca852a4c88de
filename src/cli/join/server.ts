import { copyFileSync, readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import type { Welcome } from '../../features/join/welcome.ts';
import type { PostgresConfig } from '../../config/schema.ts';
import { connect } from '../../postgres/connect.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { isSameValue } from '../../postgres/server-profile.ts';
import { readServerSetup } from '../../proxy/operations/server-setup.ts';
import { escapeIdentifier, escapeLiteral } from 'pg';
import type { Print } from '../progress.ts';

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
    ? (value.match(/"(?:[^"]|"")*"|[^\s,]+/g) ?? [''])
        .map((one) => escapeLiteral(one.startsWith('"') ? one.slice(1, -1).replaceAll('""', '"') : one.toLowerCase()))
        .join(', ')
    : escapeLiteral(value);

const isLoopback = (line: string): boolean => / (127\.0\.0\.1 255\.255\.255\.255|::1 ffff\S+|localhost) /.test(line);

/**
 * Copies a member's settings and pg_hba.conf host lines to the local server. Changes that `permission` does not allow
 * are printed for the operator instead.
 */
export async function alignServer(postgres: PostgresConfig, member: Welcome, permission: Permission): Promise<void> {
  const { alters, editsRules, print } = permission;
  const own = await readServerSetup({ postgres });
  const client = await connect({ postgres }, postgres.database, 'pgmm command');
  try {
    const { rows } = await client.ask<{ name: string; setting: string }>(
      'SELECT pg_catalog.lower(name) AS name, setting FROM pg_catalog.pg_settings',
    );
    const present = new Map([...rows.map(({ name, setting }) => [name, setting] as const), ...own.settings]);
    for (const [name, value] of member.settings) {
      const here = present.get(name);
      if (here === undefined) print(`warning: the cluster sets ${name}, which this PostgreSQL does not have`);
      if (here === undefined || isSameValue(here, value)) continue;
      const shown = /^\w+$/.test(name) ? name : escapeIdentifier(name);
      const statement = `ALTER SYSTEM SET ${shown} = ${valueOf(name, value)};`;
      print(`PostgreSQL: ${name} differs from the cluster's\n  ${alters ? 'set' : 'to be set'}: ${statement}`);
      if (alters) await client.ask(statement);
    }
    const missing = member.hostLines.filter((line) => !own.hostLines.includes(line));
    // Replace the host lines of the local pg_hba.conf only if all are for loopback addresses, as in a new installation.
    // A line for any other address was written by the operator, and must be kept.
    if (missing.length > 0 && editsRules && own.hostLines.every(isLoopback))
      print(await replaceHostLines(client, member.hostLines, present.get('ssl') === 'on'));
    else if (missing.length > 0) print(`pg_hba.conf lacks these lines of the member's:\n  ${missing.join('\n  ')}`);
    if (alters) await client.ask('SELECT pg_catalog.pg_reload_conf()');
  } finally {
    await client.end();
  }
}

async function replaceHostLines(client: ControlClient, lines: readonly string[], hasSsl: boolean): Promise<string> {
  if (!hasSsl && lines.some((line) => line.startsWith('hostssl ')))
    throw new Error('the cluster has hostssl lines in pg_hba.conf: turn ssl on in this PostgreSQL');
  const [{ hba_file: file }] = (await client.ask<{ hba_file: string }>('SHOW hba_file')).rows;
  const saved = `${file}.before-pgmm`;
  copyFileSync(file, saved);
  const kept = readFileSync(file, 'utf8').replaceAll(/^[ \t]*host/gm, '# $&');
  await writeFile(file, `${kept}\n# Copied from the cluster by "pgmm join".\n${lines.join('\n')}\n`, { flush: true });
  return `${file} has the host lines of the cluster now; the former file is ${saved}`;
}
