/**
 * The canonical spelling of each kind of value. Values that PostgreSQL considers equal get the same spelling, which is
 * also valid input. Undefined means unknown, and is the result for any input whose meaning depends on a setting.
 *
 * Spellings are compared with those of other proxies, so they must never change between versions.
 */
import { isIPv4, isIPv6 } from 'node:net';
import type { ValueKind } from './schema.ts';

/** A longer string is replaced by its hash, and a longer number is unknown. */
export const LONGEST_VALUE = 64;

export const isAscii = (text: string): boolean => !/[\x80-\uffff]/.test(text);

/** Returns the spelling of a value in text format. Input and result have one character for each byte. */
export function fromText(text: string, kind: ValueKind): string | undefined {
  switch (kind) {
    case 'integer':
      if (/^-?[1-9]\d{0,18}$/.test(text)) return text;
      return /^ *[+-]?\d{1,30} *$/.test(text) ? String(BigInt(text)) : undefined;
    case 'numeric':
      return numericOf(text);
    case 'boolean':
      if (/^(?:t|true|y|yes|on|1)$/i.test(text)) return 'true';
      return /^(?:f|false|n|no|off|0)$/i.test(text) ? 'false' : undefined;
    case 'uuid':
      return /^(\w{8})(\w{4})(\w{4})(\w{4})(\w{12})$/
        .exec(text.replaceAll(/[{}-]/g, '').toLowerCase())
        ?.slice(1)
        .join('-');
    case 'text':
      // A value with trailing spaces counts as unknown, because an assignment to varchar(n) may cut them off.
      return text.endsWith(' ') || text.includes('\0') ? undefined : text;
    case 'char':
      return fromText(withoutTrailing(text, ' '), 'text');
    case 'caseless':
      // Beyond ASCII, case depends on the locale. No locale maps two different ASCII letters to the same letter.
      return isAscii(text) ? fromText(text.toLowerCase(), 'text') : undefined;
    case 'date':
    case 'timestamp':
    case 'timestamptz':
      return timeOf(microsecondsIn(text, kind), kind);
    case 'bytea':
      if (/^\\x[\da-fA-F]*$/.test(text)) return text.toLowerCase();
      return isAscii(text) && !text.includes('\\') ? fromBinary(Buffer.from(text), kind) : undefined;
    case 'inet':
      return addressOf(text);
  }
}

/** Returns the spelling of a value in binary format. */
export function fromBinary(bytes: Buffer, kind: ValueKind): string | undefined {
  switch (kind) {
    case 'integer':
      if (bytes.length === 8) return String(bytes.readBigInt64BE());
      return bytes.length === 2 || bytes.length === 4 ? String(bytes.readIntBE(0, bytes.length)) : undefined;
    case 'numeric':
      return binaryNumericOf(bytes);
    case 'boolean':
      return bytes.length === 1 ? String(bytes[0] !== 0) : undefined;
    case 'uuid':
      return fromText(bytes.toString('hex'), kind);
    case 'text':
    case 'char':
    case 'caseless':
      return fromText(bytes.toString('latin1'), kind);
    case 'date':
      return bytes.length === 4 ? timeOf(BigInt(bytes.readInt32BE()) * DAY, kind) : undefined;
    case 'timestamp':
    case 'timestamptz':
      return bytes.length === 8 ? timeOf(bytes.readBigInt64BE(), kind) : undefined;
    case 'bytea':
      return `\\x${bytes.toString('hex')}`;
    case 'inet':
      // The header has the family, the length of the netmask, a flag, and the length of the address.
      if (bytes.length === 8) return addressOf(`${bytes.subarray(4).join('.')}/${bytes[1]}`);
      return bytes.length === 20
        ? addressOf(`${bytes.toString('hex', 4).replaceAll(/.{4}(?!$)/g, '$&:')}/${bytes[1]}`)
        : undefined;
  }
}

/** Rounds a number or timestamp to `scale` decimal places, as an assignment to a column does. */
export function rounded(spelling: string, kind: ValueKind, scale: number): string | undefined {
  if (kind === 'numeric') return numericOf(spelling, scale);
  const time = microsecondsIn(spelling, kind);
  return time === undefined ? undefined : timeOf(roundOff(time, 6 - scale), kind);
}

function withoutTrailing(text: string, character: string): string {
  let end = text.length;
  while (text[end - 1] === character) end--;
  return text.slice(0, end);
}

/** Rounds to a number that ends with `zeros` zeros. Halves are rounded away from zero. */
function roundOff(number: bigint, zeros: number): bigint {
  const unit = 10n ** BigInt(Math.max(zeros, 0));
  return ((number + (number < 0n ? -unit : unit) / 2n) / unit) * unit;
}

// ---- Numbers

function numericOf(text: string, scale = Infinity): string | undefined {
  const match = /^ *([+-]?)(?=\.?\d)(\d{0,64})(?:\.(\d{0,64}))?(?:e([+-]?\d{1,2}))? *$/i.exec(text);
  if (match === null) return undefined;
  const [, sign, whole, fraction = '', exponent = '0'] = match;
  const places = fraction.length - Number(exponent);
  return decimalOf(sign === '-', roundOff(BigInt(whole + fraction), places - scale), places);
}

/** Spells `magnitude` divided by 10 to the power of `places`. A whole number is spelled like an integer. */
function decimalOf(isNegative: boolean, magnitude: bigint, places: number): string | undefined {
  if (magnitude === 0n) return '0';
  const digits = String(magnitude).padStart(places + 1, '0') + '0'.repeat(Math.max(-places, 0));
  const point = digits.length - places;
  const fraction = withoutTrailing(digits.slice(point), '0');
  const spelling = (isNegative ? '-' : '') + digits.slice(0, point) + (fraction === '' ? '' : `.${fraction}`);
  return spelling.length > LONGEST_VALUE ? undefined : spelling;
}

/** The binary format has a header of four fields, and then digits in base 10,000. */
function binaryNumericOf(bytes: Buffer): string | undefined {
  if (bytes.length < 8 || bytes.length > LONGEST_VALUE) return undefined;
  const [count, weight, sign, scale] = [0, 2, 4, 6].map((at) => bytes.readInt16BE(at));
  if (bytes.length !== 8 + 2 * count || Math.abs(weight) > LONGEST_VALUE || scale < 0) return undefined;
  // The other signs stand for NaN and the infinities.
  if (sign !== 0 && sign !== 0x4000) return undefined;
  let magnitude = 0n;
  for (let at = 8; at < bytes.length; at += 2) magnitude = magnitude * 10_000n + BigInt(bytes.readUInt16BE(at));
  const places = 4 * (count - weight - 1);
  // PostgreSQL truncates the digits beyond the display scale.
  const hidden = Math.max(places - scale, 0);
  return decimalOf(sign !== 0, magnitude / 10n ** BigInt(hidden), places - hidden);
}

// ---- Dates and timestamps

/** PostgreSQL counts microseconds from this time, and rounds away from it. */
const EPOCH = Date.UTC(2000, 0, 1);
const SECOND = 1_000_000n;
const DAY = 86_400n * SECOND;

/** ISO 8601, which has the same meaning under every DateStyle. */
const ISO_TIME = new RegExp(
  String.raw`^(\d{4}-\d\d-\d\d)(?=$|[ T])(?:[ T]((?:[01]\d|2[0-3]):[0-5]\d)(?::([0-5]\d)(?:\.(\d{1,6})0*)?)?)?` +
    String.raw` ?(Z|([+-]\d\d)(?::?([0-5]\d))?)?$`,
);

/** Like PostgreSQL, ignores the time of a date, and the offset of a timestamp without time zone. */
function microsecondsIn(text: string, kind: ValueKind): bigint | undefined {
  const match = ISO_TIME.exec(text);
  if (match === null) return undefined;
  const [, day, time = '00:00', seconds = '00', fraction = '', zone = '', hours = '+00', minutes = '00'] = match;
  if (kind === 'timestamptz' && zone === '') return undefined;
  const offset = kind === 'timestamptz' ? `${hours}:${minutes}` : 'Z';
  const milliseconds = Date.parse(`${day}T${time}:${seconds}${offset}`) - EPOCH;
  return Number.isNaN(milliseconds) ? undefined : BigInt(milliseconds) * 1000n + BigInt(fraction.padEnd(6, '0'));
}

function timeOf(microseconds: bigint | undefined, kind: ValueKind): string | undefined {
  if (microseconds === undefined) return undefined;
  const fraction = ((microseconds % SECOND) + SECOND) % SECOND;
  const date = new Date(EPOCH + Number((microseconds - fraction) / 1000n));
  if (!(date.getUTCFullYear() >= 1 && date.getUTCFullYear() <= 9999)) return undefined;
  if (kind === 'date') return date.toISOString().slice(0, 10);
  return date.toISOString().slice(0, 20) + String(fraction).padStart(6, '0') + (kind === 'timestamptz' ? '+00' : '');
}

// ---- Network addresses

function addressOf(text: string): string | undefined {
  const [, host = '', mask = ''] = /^([\da-f:.]{2,45})(?:\/(0|[1-9]\d{0,2}))?$/i.exec(text) ?? [];
  if (isIPv4(host)) return `${host}/${mask === '' ? '32' : mask}`;
  // The URL standard prescribes one spelling for each IPv6 address.
  const url = `http://[${host}]`;
  if (!isIPv6(host) || !URL.canParse(url)) return undefined;
  return `${new URL(url).hostname.slice(1, -1)}/${mask === '' ? '128' : mask}`;
}
