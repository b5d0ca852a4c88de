import { plainLiteral, quote, QUOTED_NAME, readName } from '../../../runtime/sql-text.ts';

/** A START_REPLICATION for a logical slot ("Streaming Replication Protocol"). */
export interface StartCommand {
  readonly slot: string;
  /** The command's text before the option list. */
  readonly head: string;
  /** Alternating option names and values. An option without a value is followed by null. */
  readonly options: readonly (string | null)[];
}

const NAME = String.raw`${QUOTED_NAME}|[^\s"',()]+`;
const START = new RegExp(String.raw`^\s*START_REPLICATION\s*SLOT\s*(${NAME})\s*LOGICAL\s*[\dA-Fa-f]+/[\dA-Fa-f]+`);
const OPTION = new RegExp(String.raw`\s*[(,]\s*(${NAME})\s*(?:'((?:[^']|'')*)')?`, 'gy');

/** Parses a logical START_REPLICATION. Returns undefined for other commands, and for invalid syntax. */
export function readStartCommand(sql: string): StartCommand | undefined {
  const found = START.exec(sql);
  if (found === null) return undefined;
  const rest = sql.slice(found[0].length);
  const matches = [...rest.matchAll(OPTION)];
  const read = matches.reduce((length, [text]) => length + text.length, 0);
  if (!(read === 0 ? /^\s*;?\s*$/ : /^\s*\)\s*;?\s*$/).test(rest.slice(read))) return undefined;
  const options = matches.flatMap((match) => [readName(match[1]), match.at(2)?.replaceAll("''", "'") ?? null]);
  return { slot: readName(found[1]), head: found[0], options };
}

/** The result of multimaster.plan_stream(). */
export interface StreamPlan {
  readonly plugin: string | null;
  readonly options: StartCommand['options'];
  readonly wants: readonly ('messages' | 'empty' | 'subscribed')[] | null;
}

/** Returns a query whose only column is the command's `StreamPlan` as JSON. */
export function planSql({ slot, options }: StartCommand): string {
  const list = options.map((one) => (one === null ? 'NULL' : plainLiteral(one))).join(', ');
  return `SELECT pg_catalog.to_json(multimaster.plan_stream(${plainLiteral(slot)}, ARRAY[${list}]::pg_catalog.text[]))`;
}

export function withOptions({ head }: StartCommand, options: StartCommand['options']): string {
  const pairs = options.flatMap((name, at) => {
    const value = options[at + 1];
    return at % 2 === 1 ? [] : [`${quote(name ?? '')}${value === null ? '' : ` '${value.replaceAll("'", "''")}'`}`];
  });
  return pairs.length === 0 ? head : `${head} (${pairs.join(', ')})`;
}
