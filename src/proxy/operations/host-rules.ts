import type { ControlClient } from '../../postgres/control-client.ts';
import { AuthFiles, spellField, type Field } from '../../session/access/auth-file.ts';

/** A line of pg_hba.conf or pg_ident.conf, and the place where it begins. */
export interface AuthLine {
  readonly file: string;
  readonly line: number;
  /** The line without comment, continuation or `@file`, so that it means the same in another server's file. */
  readonly text: string;
}

export interface HostRules {
  /** The lines of pg_hba.conf and its included files for TCP connections, in the order in which they apply. */
  readonly hostLines: readonly AuthLine[];
  /** The lines of pg_ident.conf and its included files. */
  readonly mapLines: readonly (AuthLine & { readonly map: string })[];
  /** The names of the maps that `hostLines` use. */
  readonly usedMaps: ReadonlySet<string>;
}

interface Row {
  readonly file: string;
  readonly line: number;
  readonly error: string | null;
}

interface RuleRow extends Row {
  readonly type: string | null;
  readonly address: string;
  readonly netmask: string | null;
}

/** The views have the column file_name from PostgreSQL 16 on, which also introduced included files. */
const rowsOf = (view: string, setting: string, columns: string): string =>
  `SELECT coalesce(pg_catalog.to_jsonb(v) ->> 'file_name', pg_catalog.current_setting('${setting}')) AS file,
     line_number AS line, error, ${columns} FROM pg_catalog.${view} v`;

const RULES = rowsOf('pg_hba_file_rules', 'hba_file', 'type, address, netmask');
const MAPS = rowsOf('pg_ident_file_mappings', 'ident_file', 'map_name AS map');

const broken = ({ file, line }: Row, reason: string | null): Error =>
  new Error(`line ${line} of ${file} cannot be copied: ${reason ?? 'it is not valid'}`);

/**
 * Reads a server's rules for TCP connections. The words come from the files, because the views omit quotes, add options
 * and respell others. Throws if a line has an error: without that line, the others could admit more clients.
 */
export async function readHostRules(client: ControlClient): Promise<HostRules> {
  const files = new AuthFiles(async (sql) =>
    (await client.ask<Record<string, string>>(sql)).rows.map((row) => Object.values(row)),
  );
  const hostLines: AuthLine[] = [];
  const usedMaps = new Set<string>();
  // A hostssl line has an error but also a type if the server has no TLS. It still applies to clients of the proxy.
  for (const row of (await client.ask<RuleRow>(RULES)).rows) {
    if (row.type === null) throw broken(row, row.error);
    if (row.type === 'local') continue;
    const fields = await files.fieldsAt(row.file, row.line);
    if (fields.length < 5 || fields[0][0].text !== row.type) throw broken(row, 'it changed while it was read');
    hostLines.push(lineOf(row, withMask(fields, row)));
    for (const { text } of fields.slice(5).flat()) if (text.startsWith('map=')) usedMaps.add(text.slice(4));
  }
  const mapLines: (AuthLine & { map: string })[] = [];
  for (const row of (await client.ask<Row & { map: string | null }>(MAPS)).rows) {
    if (row.map !== null) mapLines.push({ ...lineOf(row, await files.fieldsAt(row.file, row.line)), map: row.map });
    else if (usedMaps.size > 0) throw broken(row, row.error);
  }
  return { hostLines, mapLines, usedMaps };
}

/** Writes a network as an address and a mask, so that lines can be compared however they were written. */
function withMask(fields: readonly Field[], { address, netmask }: RuleRow): readonly Field[] {
  if (netmask === null) return fields;
  const network = [address, netmask].map((text) => [{ text, isQuoted: false }]);
  return [...fields.slice(0, 3), ...network, ...fields.slice(fields[3][0].text.includes('/') ? 4 : 5)];
}

function lineOf(row: Row, fields: readonly Field[]): AuthLine {
  const text = fields.map(spellField).join(' ');
  if (text.includes('\uFFFD')) throw broken(row, 'it is not valid UTF-8');
  return { file: row.file, line: row.line, text };
}
