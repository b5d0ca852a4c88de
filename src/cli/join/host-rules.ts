import { copyFile, readFile, writeFile } from 'node:fs/promises';
import { isDeepStrictEqual } from 'node:util';
import type { Welcome } from '../../features/join/welcome.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { readHostRules, type AuthLine } from '../../proxy/operations/host-rules.ts';
import type { Print } from '../progress.ts';

type MemberRules = Pick<Welcome, 'hostLines' | 'maps' | 'hasSsl'>;

/** The replacement of some lines of a file by others, which are added at its end. */
interface Edit {
  readonly file: string;
  readonly what: string;
  readonly removed: readonly AuthLine[];
  readonly added: readonly string[];
}

const isLoopback = ({ text }: AuthLine): boolean =>
  / (127\.0\.0\.1 255\.255\.255\.255|::1 ffff\S+|localhost) /.test(text.replaceAll(/"[^"]*"/g, '""'));

const FILES = `SELECT pg_catalog.current_setting('hba_file') AS hba, pg_catalog.current_setting('ident_file') AS ident,
  pg_catalog.current_setting('ssl') AS ssl`;

/**
 * Gives the local server a member's host lines of pg_hba.conf, and the user name maps that they use. The files are
 * edited only if `mayEdit` is set and they look like those of a new installation. Otherwise the lines are printed.
 */
export async function copyHostRules(
  client: ControlClient,
  { hostLines, maps = [], hasSsl = true }: MemberRules,
  mayEdit: boolean,
  print: Print,
): Promise<void> {
  if (hostLines.length === 0) return;
  const own = await readHostRules(client);
  const [{ hba, ident, ssl }] = (await client.ask<{ hba: string; ident: string; ssl: string }>(FILES)).rows;
  const ownMaps = own.mapLines.filter((line) => maps.some(({ map }) => map === line.map));
  // The order counts too, because the first line that matches decides.
  const edits: Edit[] = [
    { file: ident, what: 'user name maps', removed: ownMaps, added: maps.map(({ text }) => text) },
    { file: hba, what: 'host lines', removed: own.hostLines, added: hostLines },
  ].filter(
    ({ removed, added }) =>
      !isDeepStrictEqual(
        removed.map(({ text }) => text),
        added,
      ),
  );
  // A line for another address, a line in an included file and a map were written by the operator, and must be kept.
  const isNew = edits.every(({ file, removed }) =>
    removed.every((line) => file === hba && line.file === hba && isLoopback(line)),
  );
  if (!mayEdit || !isNew) {
    for (const { file, what, added } of edits)
      print(`${file} differs from the member's, which has these ${what}, in this order:\n  ${added.join('\n  ')}`);
    return;
  }
  // If the member's server has no TLS either, its hostssl lines are for the clients of its proxy.
  if (edits.length > 0 && hasSsl && ssl !== 'on' && hostLines.some((line) => line.startsWith('hostssl ')))
    throw new Error('the cluster has hostssl lines in pg_hba.conf: turn ssl on in this PostgreSQL');
  await applyEdits(client, edits);
  for (const { file, what } of edits)
    print(`${file} has the ${what} of the cluster now; the former file is ${savedAs(file)}`);
}

const savedAs = (file: string): string => `${file}.before-pgmm`;

/** Edits the files. They are restored if this server cannot read a line, with which it would refuse to start. */
async function applyEdits(client: ControlClient, edits: readonly Edit[]): Promise<void> {
  for (const { file } of edits) await copyFile(file, savedAs(file));
  try {
    for (const { file, removed, added } of edits) {
      // Latin-1 keeps every byte. A backslash continues a comment too, so only a rule's first line needs the sign.
      const lines = (await readFile(file, 'latin1')).split('\n');
      for (const { line } of removed) lines[line - 1] = `# ${lines[line - 1]}`;
      const copied = `\n\n# Copied from the cluster by "pgmm join".\n${added.join('\n')}\n`;
      const content = Buffer.concat([Buffer.from(lines.join('\n').replace(/\n$/, ''), 'latin1'), Buffer.from(copied)]);
      await writeFile(file, content, { flush: true });
    }
    await readHostRules(client);
  } catch (error) {
    for (const { file } of edits) await writeFile(file, await readFile(savedAs(file)), { flush: true });
    throw error;
  }
}
