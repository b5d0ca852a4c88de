import { readFileSync, writeFileSync } from 'node:fs';
import type { FileResult } from './results.ts';

/** The seconds that each test file took on two cores, beside other files. `.ci/full --record` writes the table. */
const TABLE = new URL('durations.json', import.meta.url);
const SECONDS = JSON.parse(readFileSync(TABLE, 'utf8')) as Partial<Record<string, number>>;
/** The table omits the files that take no longer than this. */
const SHORT = 1;

export const secondsOf = (file: string): number => SECONDS[file] ?? SHORT;

/** An order that depends only on the commit, in which no long file is left to run alone at the end. */
export const longestFirst = (a: string, b: string): number => secondsOf(b) - secondsOf(a) || (a < b ? -1 : 1);

/** Divides the files into `count` parts of about equal duration. */
export function shards(files: readonly string[], count: number): string[][] {
  const parts = Array.from({ length: count }, () => ({ files: [] as string[], seconds: 0 }));
  for (const file of files.toSorted(longestFirst)) {
    const shortest = parts.reduce((best, part) => (part.seconds < best.seconds ? part : best));
    shortest.files.push(file);
    shortest.seconds += secondsOf(file);
  }
  return parts.map((part) => part.files);
}

/** Writes the table for `files`. A file that has not passed in `results` keeps its duration. */
export function recordDurations(files: readonly string[], results: readonly FileResult[]): void {
  const rows = files.toSorted().flatMap((file) => {
    const measured = results.find((one) => one.file === file && one.failures.length === 0);
    const seconds = Math.round(measured?.seconds ?? secondsOf(file));
    return seconds > SHORT ? [[file, seconds]] : [];
  });
  writeFileSync(TABLE, `${JSON.stringify(Object.fromEntries(rows), null, 2)}\n`);
}
