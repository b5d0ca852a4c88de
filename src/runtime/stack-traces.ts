/** Consecutive lines of a compiled file that come from one source file. */
interface Range {
  readonly file: string;
  /** The number of the first line in the compiled file. */
  readonly first: number;
  /** The number that each line has in the source file. */
  readonly lines: readonly number[];
}

/**
 * The ranges of each loaded file, as JSON, by its URL. packaging/bundle.mjs writes them into the files themselves, so
 * that they remain correct when an upgrade replaces the files. They are absent if the program runs from its sources.
 */
const { pgmmSourceLines } = globalThis as { pgmmSourceLines?: ReadonlyMap<string, string> };
const parsed = new Map<string, readonly Range[]>();

function sourcePosition(position: string, url: string, line: string): string {
  const text = pgmmSourceLines?.get(url);
  if (text === undefined) return position;
  if (!parsed.has(url)) parsed.set(url, JSON.parse(text) as Range[]);
  const range = parsed.get(url)?.findLast(({ first }) => first <= Number(line));
  return range === undefined ? position : `${range.file}:${range.lines[Number(line) - range.first]}`;
}

/**
 * Makes stack traces name the source files and their lines. Node.js's option --enable-source-maps would slow down each
 * start, and would block a proxy at its first error while the maps are decoded.
 */
export function showSourcesInStackTraces(): void {
  if (pgmmSourceLines === undefined) return;
  const format = Error.prepareStackTrace.bind(Error);
  Error.prepareStackTrace = (error, frames) =>
    String(format(error, frames)).replaceAll(/(?<=[ (])(file:\/\/\S+):(\d+):\d+(?=\)?$)/gm, sourcePosition);
}
