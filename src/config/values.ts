import * as z from 'zod';
import { parseNetwork } from '../runtime/networks.ts';

/**
 * The schemas for the types of value that a setting can have. Each has a short phrase that describes the expected value
 * in error messages. `meta` adds keywords to config.schema.json where Zod cannot derive them.
 */

const DURATION_UNITS: Readonly<Record<string, number>> = { ms: 1, s: 1000, min: 60_000, h: 3_600_000 };
/** The size units of postgresql.conf, in which 1 kB is 1024 bytes. */
const SIZE_UNITS: Readonly<Record<string, number>> = { B: 1, kB: 1024, MB: 1024 ** 2, GB: 1024 ** 3 };

/** Returns a formatter for the error message `expected …, got …`. A long value is abbreviated. */
function expected(what: string): (issue: { input?: unknown }) => string {
  return ({ input }) => {
    if (input === undefined) return `is required: expected ${what}`;
    return `expected ${what}, got ${describe(input)}`;
  };
}

function describe(input: unknown): string {
  if (input === null) return 'nothing';
  if (Array.isArray(input)) return 'a list';
  if (typeof input === 'object') return 'a mapping';
  // Do not echo a connection string that was given in place of a mapping, because it can contain a password.
  if (typeof input === 'string' && /:\/\/.*@|password/is.test(input)) return 'a text';
  const text = JSON.stringify(input);
  return text.length <= 60 ? text : `${text.slice(0, 57)}…"`;
}

/**
 * Parses a number with one of the units, such as `500ms`, `1.5s` or `1min`. As in postgresql.conf, it is rounded to the
 * smallest unit. Returns undefined for invalid input.
 */
function parseQuantity(input: unknown, units: Readonly<Record<string, number>>): number | undefined {
  if (input === 0 || input === '0') return 0;
  if (typeof input !== 'string') return undefined;
  const match = /^(\d+|\d*\.\d+) ?([A-Za-z]+)$/.exec(input);
  if (match === null) return undefined;
  const unit = Object.keys(units).find((name) => name.toLowerCase() === match[2].toLowerCase());
  if (unit === undefined) return undefined;
  const exact = Number(match[1]) * units[unit];
  const value = Math.round(exact);
  // Zero often turns a limit off, so no other value is rounded to it.
  return Number.isSafeInteger(value) && (value > 0 || exact === 0) ? value : undefined;
}

/** Parses a duration into milliseconds. Returns undefined for invalid input. */
export const parseDuration = (input: unknown): number | undefined => parseQuantity(input, DURATION_UNITS);
/** Parses a size into bytes. Returns undefined for invalid input. */
export const parseSize = (input: unknown): number | undefined => parseQuantity(input, SIZE_UNITS);

function quantity(units: Readonly<Record<string, number>>, what: string, least: string, most: string) {
  const parse = (input: unknown): number | undefined => parseQuantity(input, units);
  const [min, max] = [parse(least)!, parse(most)!];
  return z
    .union([z.string(), z.number()], { error: expected(what) })
    .refine((input) => within(parse(input), min, max), { error: expected(what) })
    .meta({ pattern: String.raw`^(0|\d+(\.\d+)? ?(${Object.keys(units).join('|')}))$`, minimum: 0, maximum: 0 })
    .transform((input) => parse(input) as number);
}

function within(value: number | undefined, min: number, max: number): boolean {
  return value !== undefined && value >= min && value <= max;
}

/** The schema of a duration, which is parsed into milliseconds. */
export function duration(min = '1ms', max = '24h') {
  const what = `a duration from ${min} to ${max} with its unit (ms, s, min, h)`;
  return quantity(DURATION_UNITS, what, min, max);
}

export function durationOrOff(min: string, max: string) {
  const time = duration(min, max);
  const error = expected(`off, or a duration from ${min} to ${max} with its unit (ms, s, min, h)`);
  const anyOf = [{ const: 'off' }, { type: ['string', 'number'], ...time.in.meta() }];
  return z
    .custom<string | number>((input) => input === 'off' || time.safeParse(input).success, { error })
    .meta({ anyOf })
    .transform((input) => (input === 'off' ? input : time.parse(input)));
}

/** The schema of a size, which is parsed into bytes. */
export function size(min: string, max: string) {
  const what = `a size from ${min} to ${max} with its unit (B, kB, MB, GB)`;
  return quantity(SIZE_UNITS, what, min, max);
}

export function integer(min: number, max: number) {
  const error = expected(`a whole number from ${min} to ${max}`);
  return z.preprocess(withoutQuotes, z.int({ error }).min(min, { error }).max(max, { error }));
}

/** Converts a string of digits to a number, because templating tools often put quotes around numbers. */
const withoutQuotes = (input: unknown): unknown =>
  typeof input === 'string' && /^\d+$/.test(input) ? Number(input) : input;

export function integerOrAuto(min: number, max: number) {
  const isValid = (input: unknown): boolean => input === 'auto' || integer(min, max).safeParse(input).success;
  const error = expected(`auto, or a whole number from ${min} to ${max}`);
  const anyOf = [{ const: 'auto' }, { type: 'integer', minimum: min, maximum: max }];
  return z.preprocess(withoutQuotes, z.custom<number | 'auto'>(isValid, { error }).meta({ anyOf }));
}

export const port = () => integer(1, 65_535);

export function text(what: string, pattern = /./s) {
  // Ask for quotes rather than convert a number to text: YAML has already read `007` as 7. The message omits the
  // number, because it may be a password.
  const error = (issue: { input?: unknown }): string =>
    typeof issue.input === 'number' ? `expected ${what}: put it in quotes` : expected(what)(issue);
  return z.string({ error }).regex(pattern, { error });
}

/** Like `expected`, but the message omits the value. A secret must not reach a log even if it is invalid. */
function expectedWithoutValue(what: string): (issue: { input?: unknown }) => string {
  return ({ input }) => `expected ${what}${typeof input === 'number' ? ': put it in quotes' : ''}`;
}

/** The schema of a string that must never appear in an error message. */
export function secret(what: string, pattern = /./s) {
  const error = expectedWithoutValue(what);
  return z.string({ error }).regex(pattern, { error });
}

export function httpUrl() {
  const error = expectedWithoutValue('an http:// or https:// URL without a user or password');
  const isUrl = (input: string): boolean => /^https?:\/\/[^/@\s]+(\/\S*)?$/.test(input) && URL.canParse(input);
  return z.string({ error }).refine(isUrl, { error });
}

export function network() {
  const error = expected('an IP address, or a network such as 10.0.0.0/8');
  return z.string({ error }).refine((input) => parseNetwork(input) !== undefined, { error });
}

/** The schema of a Redis URL. Error messages omit the URL, because it can contain a password. */
export function redisUrl() {
  const what = 'redis://[user:password@]host[:port][/database], or rediss:// for TLS';
  const error = ({ input }: { input?: unknown }): string => {
    if (input === undefined) return `is required: expected ${what}`;
    return typeof input === 'string' && /sentinel|cluster/i.test(input.split(':')[0])
      ? `expected ${what}: a Redis Sentinel or Cluster would lose votes in a failover`
      : `expected ${what}`;
  };
  const isUrl = (input: string): boolean => /^rediss?:\/\/[^/?#\s]+(\/\d*)?$/.test(input) && URL.canParse(input);
  return z.string({ error }).refine(isUrl, { error });
}

export function choice<const Values extends readonly string[]>(values: Values) {
  const normalize = (input: unknown): unknown => {
    const value = typeof input === 'boolean' && values.includes('on') ? (input ? 'on' : 'off') : input;
    return typeof value === 'string' ? (values.find((one) => one === value.toLowerCase()) ?? value) : value;
  };
  return z.preprocess(normalize, z.enum(values, { error: expected(`one of ${values.join(', ')}`) }));
}

/** The accepted spellings of a Boolean value, as in YAML 1.1 and postgresql.conf. */
const BOOLEAN_WORDS: ReadonlyMap<string, boolean> = new Map(
  Object.entries({ true: true, yes: true, on: true, false: false, no: false, off: false }),
);

export function boolean() {
  const normalize = (input: unknown): unknown =>
    typeof input === 'string' ? (BOOLEAN_WORDS.get(input.toLowerCase()) ?? input) : input;
  return z.preprocess(normalize, z.boolean({ error: expected('true or false') }));
}

/** The schema of a YAML mapping that allows only the given settings. */
export function group<Shape extends z.core.$ZodLooseShape>(shape: Shape) {
  return z.strictObject(shape, {
    error: (issue) => (issue.code === 'invalid_type' ? expected('a mapping')(issue) : undefined),
  });
}

export function list<Element extends z.ZodType>(element: Element, what: string) {
  const error = expected(what);
  return z.array(element, { error }).min(1, { error });
}
