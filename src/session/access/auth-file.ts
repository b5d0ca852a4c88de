/** Reads pg_hba.conf and pg_ident.conf as PostgreSQL does (tokenize_auth_file in hba.c). Its views omit the quotes. */
import { posix } from 'node:path';
import { literal } from '../../runtime/sql-text.ts';

export interface Token {
  readonly text: string;
  /** Whether the token begins with a quote, which makes it a name even if it is spelled like a keyword. */
  readonly isQuoted: boolean;
}

/** The tokens of one comma-separated list. */
export type Field = readonly Token[];

/** A line's `#` and the rest of the line, or a token. A quote that is not closed lasts until the end of the line. */
const PIECE = /#.*|((?:"[^"]*"?|[^ \t\r,#"])+)(,?)/gs;
const QUOTED_PART = /"((?:[^"]|"")*)"?/g;

/** PostgreSQL's CONF_FILE_MAX_DEPTH. */
const MAX_DEPTH = 10;

/** Returns the lines of a file by their numbers. A line that ends in a backslash is joined with the next. */
function linesOf(content: string): Map<number, string> {
  const lines = new Map<number, string>();
  let continued: number | undefined;
  for (const [index, physical] of content.split('\n').entries()) {
    const text = physical.replace(/\r+$/, '');
    const number = continued ?? index + 1;
    continued = text.endsWith('\\') ? number : undefined;
    lines.set(number, (lines.get(number) ?? '') + (continued === undefined ? text : text.slice(0, -1)));
  }
  return lines;
}

function fieldsIn(line: string): Field[] {
  const fields: Token[][] = [];
  let isInList = false;
  for (const [piece, word, comma] of line.matchAll(PIECE)) {
    if (piece.startsWith('#')) break;
    const text = word.replaceAll(QUOTED_PART, (_, inside: string) => inside.replaceAll('""', '"'));
    if (!isInList) fields.push([]);
    fields[fields.length - 1].push({ text, isQuoted: word.startsWith('"') });
    isInList = comma !== '';
  }
  return fields;
}

/** The authentication files of one server. Each file is read once. */
export class AuthFiles {
  readonly #query: (sql: string) => Promise<readonly (readonly (string | null)[])[]>;
  readonly #files = new Map<string, Map<number, string>>();

  /** `query` runs a statement as a superuser. The server may be on another machine, so it reads the files itself. */
  constructor(query: (sql: string) => Promise<readonly (readonly (string | null)[])[]>) {
    this.#query = query;
  }

  /** Returns the fields of a line, with each `@file` replaced by the tokens of that file. */
  async fieldsAt(file: string, line: number): Promise<Field[]> {
    return await this.#expand((await this.#read(file)).get(line) ?? '', file, 0);
  }

  async #expand(line: string, file: string, depth: number): Promise<Field[]> {
    if (depth > MAX_DEPTH) throw new Error(`could not read "${file}": maximum nesting depth exceeded`);
    const fields: Field[] = [];
    for (const field of fieldsIn(line)) {
      const lists: Field[] = [];
      for (const token of field) {
        if (token.isQuoted || !/^@./s.test(token.text)) {
          lists.push([token]);
          continue;
        }
        const named = posix.resolve(posix.dirname(file), token.text.slice(1));
        for (const text of (await this.#read(named)).values())
          lists.push((await this.#expand(text, named, depth + 1)).flat());
      }
      const tokens = lists.flat();
      if (tokens.length > 0) fields.push(tokens);
    }
    return fields;
  }

  async #read(file: string): Promise<Map<number, string>> {
    const known = this.#files.get(file);
    if (known !== undefined) return known;
    // The file is read as bytes, because a comment need not be valid in the server's encoding.
    const [[hex]] = await this.#query(
      `SELECT pg_catalog.encode(pg_catalog.pg_read_binary_file(${literal(file)}), 'hex')`,
    );
    const lines = linesOf(Buffer.from(hex ?? '', 'hex').toString());
    this.#files.set(file, lines);
    return lines;
  }
}

const quoted = (text: string): string => `"${text.replaceAll('"', '""')}"`;

/** Writes a token so that PostgreSQL reads the same token from any place in a line. */
function spellToken({ text, isQuoted }: Token): string {
  if (isQuoted) return quoted(text);
  if (!/[ \t\r,#"]|\\$/.test(text)) return text;
  // The quote must not come first, or `+role` would become the name of a role.
  const [start] = /^\w+=|^./su.exec(text) ?? [''];
  return `${start}${quoted(text.slice(start.length))}`;
}

export const spellField = (field: Field): string => field.map(spellToken).join(',');
