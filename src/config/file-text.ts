import { readFileSync, statSync } from 'node:fs';

/** The one reader of the files that an operator types: the configuration, secrets, passwords and tokens. */

const MAX_BYTES = 4 * 1024 * 1024;

/** A file can be read, but its content is unusable. The message continues a sentence that begins with the file. */
export class MalformedFile extends Error {
  readonly line: number;

  /** `before` is the text that precedes the fault. */
  constructor(message: string, before = '') {
    super(message);
    this.name = 'MalformedFile';
    this.line = before.split('\n').length;
  }
}

const NOT_UTF8 = 'is not in UTF-8: save the file in that encoding';

/** Returns the text of a file in UTF-8, without a byte order mark, and with a line feed at the end of each line. */
export function readText(path: string): string {
  if (statSync(path).size > MAX_BYTES) throw new MalformedFile('is larger than 4 MB');
  const bytes = readFileSync(path);
  let text: string;
  try {
    text = new TextDecoder('utf-8', { fatal: true }).decode(bytes);
  } catch {
    throw new MalformedFile(NOT_UTF8, bytes.toString().split('\uFFFD', 1)[0]);
  }
  if (text.includes('\0')) throw new MalformedFile(NOT_UTF8, text.split('\0', 1)[0]);
  return text.replaceAll(/\r\n?/g, '\n');
}

export const UNREPLACED = 'is a variable that has not been replaced: write its value instead';

/** Whether a secret or a password is a variable of a shell or a template. */
export const isVariable = (value: string): boolean =>
  /^["']?(\$\{.+\}|\$\(.+\)|\$[A-Z]+(_[A-Z\d]+)+|\{\{.+\}\})["']?$/.test(value);

/** Returns the secret in a file's text. White space around its lines is dropped, because an editor does not show it. */
export function secretIn(text: string): string {
  const invisible = /(?![\t\n\uFEFF])[\p{Cc}\p{Cf}]/u.exec(text);
  if (invisible !== null) {
    const code = invisible[0].codePointAt(0)!.toString(16).toUpperCase().padStart(4, '0');
    throw new MalformedFile(`contains the invisible character U+${code}: remove it`, text.slice(0, invisible.index));
  }
  const lines = text.split('\n').map((line) => line.trim());
  const secret = lines.filter((line) => line !== '').join('\n');
  if (isVariable(secret)) throw new MalformedFile(UNREPLACED);
  return secret;
}

/** Like `secretIn`, for a password or a token, which has only one line. */
export function passwordIn(text: string): string {
  const password = secretIn(text);
  if (password.includes('\n')) throw new MalformedFile('has more than one line: remove all but the value');
  return password;
}

/** Reads the file that an option or a setting names, with `secretIn` or `passwordIn`. An error names both. */
export function readValue(name: string, path: string, valueIn: (text: string) => string): string {
  try {
    return valueIn(readText(path));
  } catch (error) {
    const { message } = error as Error;
    throw new Error(`${name}: ${error instanceof MalformedFile ? `${path} ${message}` : message}`, { cause: error });
  }
}

/** Common causes of YAML syntax errors, with clearer messages than the parser's own. */
const CAUSES: readonly (readonly [pattern: RegExp, message: string])[] = [
  [/^ *```.*$/m, 'is a Markdown code fence: remove the line'],
  [/(?<=^ *)\t/m, 'is a tab: YAML allows only spaces for indentation'],
  [
    /(?<=^[^#\n"']*)[\u00A0\u2000-\u200B\u202F\u3000]/m,
    'is a space that YAML does not allow, such as a non-breaking one: use an ordinary space',
  ],
];

export function whyNotYaml(text: string): { readonly offset: number; readonly message: string } | undefined {
  for (const [pattern, message] of CAUSES) {
    const offset = text.search(pattern);
    if (offset !== -1) return { offset, message };
  }
  return undefined;
}
