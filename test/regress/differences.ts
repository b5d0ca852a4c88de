/** A test whose output is known to differ through a proxy. */
interface Expected {
  /**
   * The most lines that may be added or removed. A further difference in the same test exceeds this. A test without
   * this limit ends only by timeouts, and is omitted unless it is named.
   */
  readonly lines?: number;
  /** Whether timing decides where the test's notices appear. Moved notices are not counted, and the test may pass. */
  readonly varies?: boolean;
  readonly cause: string;
}

/** An entry of expected.yaml, whose limits are by major version. */
export type Listed = Omit<Expected, 'lines'> & { readonly lines?: Readonly<Partial<Record<string, number>>> };

/** Returns the entries that apply to a major version. */
export function forVersion(listed: Readonly<Record<string, Listed>>, major: string): Record<string, Expected> {
  const entries = Object.entries(listed).flatMap(([name, { lines, ...rest }]): [string, Expected][] => {
    if (lines === undefined) return [[name, rest]];
    const limit = lines[major];
    return limit === undefined ? [] : [[name, { ...rest, lines: limit }]];
  });
  return Object.fromEntries(entries);
}

/** The lines of psql's \d about the publication and the replica identity that the proxy gives to tables. */
const OWN_LINES = /^[+-](Publications:|Included in publications:| {4}"pgmm"|Replica Identity: FULL)$/;

type List = Readonly<Partial<Record<string, Expected>>>;

function withoutMovedNotices(changed: readonly string[]): string[] {
  const rest: string[] = [];
  for (const line of changed) {
    const opposite = (line.startsWith('+') ? '-' : '+') + line.slice(1);
    if (/^.\w+: NOTICE: /.test(line) && rest.includes(opposite)) rest.splice(rest.indexOf(opposite), 1);
    else rest.push(line);
  }
  return rest;
}

/** Counts the added and removed lines of each test in pg_regress's regression.diffs, and omits tests without any. */
export function countDifferences(diffs: string, expected: List = {}): Map<string, number> {
  const counts = new Map<string, number>();
  for (const section of diffs.split(/^(?=diff .*\n--- )/m)) {
    const [, , header = '', ...lines] = section.split('\n');
    const name = /^\+\+\+ .*\/([^/]+)\.out\t/.exec(header)?.[1];
    if (name === undefined) continue;
    const changed = lines.filter((line) => /^[+-]/.test(line) && !OWN_LINES.test(line));
    const count = (expected[name]?.varies === true ? withoutMovedNotices(changed) : changed).length;
    if (count > 0) counts.set(name, count);
  }
  return counts;
}

/** Describes each test of `ran` whose result contradicts the expected differences. */
export function surprises(ran: readonly string[], counts: ReadonlyMap<string, number>, expected: List): string[] {
  return ran.flatMap((name) => {
    const [count = 0, limit] = [counts.get(name), expected[name]?.lines];
    if (limit === undefined) return count === 0 ? [] : `${name}: ${count} lines differ, and none are expected`;
    if (count === 0 && expected[name]?.varies !== true) return `${name}: passes, so remove it from the list`;
    return count <= limit ? [] : `${name}: ${count} lines differ, and at most ${limit} are expected`;
  });
}
