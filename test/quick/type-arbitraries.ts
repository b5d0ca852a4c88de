import * as fc from 'fast-check';
import { literal } from '../../src/runtime/sql-text.ts';

type Text = fc.Arbitrary<string>;

const one = fc.constantFrom<string[]>;
const integer = (min: number, max: number): Text => fc.integer({ min, max }).map(String);
const list = (item: Text, separator: string, minLength = 1): Text =>
  fc.array(item, { minLength, maxLength: 4 }).map((items) => items.join(separator));

/** Concatenates constant and arbitrary parts. */
const text = (strings: TemplateStringsArray, ...parts: Text[]): Text =>
  fc.tuple(...parts).map((values) => String.raw({ raw: strings }, ...values));

const quoted = (value: Text): Text => value.map(literal);
const CHARACTERS = Array.from(`ab N\\"'{}()[],%:=>\t\n\ré€𝄞`);
const characters = fc.string({ unit: one(...CHARACTERS), maxLength: 8 });
const string = quoted(characters);
const word = fc.stringMatching(/^[a-z]{1,4}$/);
const int8 = fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n }).map(String);
const float = fc.double().map((value) => (Object.is(value, -0) ? '-0' : String(value)));
const finite = fc.double({ min: -1e150, max: 1e150, noNaN: true }).map(String);
const point = text`(${float},${float})`;
const decimal = text`${integer(0, 99_999)}${one('', '.0', '.50', '.00012345')}${one('', 'e-90', 'e3', 'e300')}`;
const hex = (bytes: number): Text =>
  fc.uint8Array({ minLength: bytes, maxLength: bytes }).map((array) => Buffer.from(array).toString('hex'));
const microseconds = text`${integer(0, 86_399)} * interval '1 s' + ${integer(0, 999_999)} * interval '1 us'`;
const date = text`date '2000-01-01' + ${integer(-2_400_000, 100_000_000)}`;

const xml = text`${one(
  '',
  '<?xml version="1.0"?>',
  '<?xml version="1.0" encoding="UTF-8"?>',
  `<?xml  version='1.1' standalone='yes' ?>`,
)}${one('', '\n', '\n\n', ' ', '\r\n')}<a>${characters.map((value) => value.replaceAll(']', ''))}</a>${one('', '\n')}`;

/** Trees of operators, with every operation in parentheses. */
const { tsquery } = fc.letrec<Record<'tsquery', string>>((tie) => ({
  tsquery: fc.oneof(
    { maxDepth: 4, depthSize: 'large' },
    text`'${word}${one('', `''`, '\\\\', ' (')}'${one('', ':*', ':AB', ':*D')}`,
    text`!(${tie('tsquery')})`,
    { weight: 5, arbitrary: text`(${tie('tsquery')} ${one('&', '&', '|', '|', '<->', '<300>')} ${tie('tsquery')})` },
  ),
}));

const METHODS = ['type', 'size', 'abs', 'floor', 'ceiling', 'double', 'datetime', 'keyvalue'].map(
  (name) => `${name}()`,
);
const METHODS_SINCE_17 = [
  ...['bigint', 'boolean', 'date', 'decimal', 'integer', 'number', 'string', 'time'].map((name) => `${name}()`),
  ...['decimal(6)', 'decimal(6,-2)', 'time(1)', 'time_tz(2)', 'timestamp(3)', 'timestamp_tz(4)'],
];

function jsonpath(major: number): Text {
  const key = characters.map((value) => JSON.stringify(value));
  const deep = { maxDepth: 4, depthSize: 'large', depthIdentifier: 'path' } as const;
  const { value, test } = fc.letrec<Record<'value' | 'test' | 'step', string>>((tie) => ({
    step: fc.oneof(
      deep,
      text`.${one(...METHODS, 'datetime("HH24")', ...(major >= 17 ? METHODS_SINCE_17 : []))}`,
      text`.${key}`,
      one('.*', '[*]', '.**', '.**{2}', '.**{1 to last}', '[last]'),
      text`[${tie('value')}, 1 to ${tie('value')}]`,
      text` ? (@ == 1 || ${tie('test')})`,
    ),
    value: fc.oneof(
      deep,
      fc.oneof(one('$', '$', 'null', 'true', 'false'), decimal, key, text`$${key}`),
      text`(${one('+', '-')}${tie('value')})`,
      { weight: 3, arbitrary: text`(${tie('value')} ${one('+', '-', '*', '/', '%')} ${tie('value')})` },
      { weight: 4, arbitrary: text`(${fc.oneof(tie('value'), tie('test'))})${tie('step')}` },
    ),
    test: fc.oneof(
      deep,
      text`(${tie('value')} ${one('==', '!=', '<', '>', '<=', '>=')} ${tie('value')})`,
      text`(${tie('test')} ${one('&&', '||')} ${tie('test')})`,
      text`(!${tie('test')})`,
      text`(${tie('test')} is unknown)`,
      text`(exists (${tie('value')}))`,
      text`(${tie('value')} starts with ${key})`,
      text`(${tie('value')} like_regex "a.\\\\d" flag "${one('', 'i', 'sm', 'xq')}")`,
    ),
  }));
  return text`${one('', 'strict ')}${fc.oneof(value, test)}`;
}

const labels = list(word, '.');
const isn = (...numbers: string[]): Text => quoted(text`${one(...numbers)}${one('', '!')}`);

/** SQL expressions for arbitrary values of the types that have many, and of the types of PostgreSQL's extensions. */
export const arbitraryValues = (major: number): Readonly<Partial<Record<string, Text>>> => ({
  bpchar: string,
  box: quoted(text`${point},${point}`),
  bytea: text`decode('${hex(9)}', 'hex')`,
  char: integer(-128, 127),
  circle: quoted(text`<${point},${finite.map((radius) => radius.replace(/^-/, ''))}>`),
  date,
  float4: quoted(fc.float().map(String)),
  float8: quoted(float),
  inet: quoted(text`${hex(2)}:${hex(2)}::${hex(2)}/${integer(0, 128)}`),
  int8: quoted(int8),
  interval: fc.oneof(
    text`make_interval(months => ${integer(-2e9, 2e9)}, days => ${integer(-2e9, 2e9)}) + '${int8} us'`,
    text`make_interval(months => ${integer(-20, 20)}, days => ${integer(-1, 1)}) + '-9223372036854775808 us'`,
  ),
  json: quoted(fc.json({ maxDepth: 2 })),
  jsonb: quoted(fc.json({ maxDepth: 2, stringUnit: one(...CHARACTERS) })),
  jsonpath: quoted(jsonpath(major)),
  lseg: quoted(text`[${point},${point}]`),
  macaddr8: quoted(hex(8)),
  money: text`${quoted(int8)}::numeric / 100`,
  name: string,
  numeric: quoted(text`${one('', '-')}${decimal}`),
  path: quoted(text`[${list(point, ',')}]`),
  point: quoted(point),
  polygon: quoted(text`(${list(text`(${finite},${finite})`, ',')})`),
  text: string,
  time: text`time '00:00' + (${microseconds})`,
  timestamp: text`${date} + (${microseconds})`,
  timestamptz: text`${date} + (${microseconds})`,
  tsquery: quoted(tsquery),
  tsvector: quoted(list(text`${word}:${integer(1, 16_383)}${one('', 'A', 'C')}`, ' ')),
  uuid: quoted(hex(16)),
  varbit: quoted(list(one('0', '1', '0110'), '', 0)),
  varchar: string,
  xml: quoted(xml),
  citext: string,
  cube: text`cube(ARRAY[${finite}, ${finite}]::float8[], ARRAY[${finite}, ${finite}]::float8[])`,
  earth: text`ll_to_earth(${integer(-90, 90)}, ${integer(-180, 180)})`,
  ean13: isn('4006381333931', '9780393040029'),
  hstore: text`hstore(${string}, ${string}) || hstore(${string}, NULL)`,
  isbn: isn('0-393-04002-X'),
  isbn13: isn('978-0-393-04002-9'),
  ismn: isn('M-47999-000-?'),
  ismn13: isn('979-0-47999-000-?'),
  issn: quoted(one('1436-4522')),
  issn13: isn('977-1436-452-00-8'),
  lo: integer(0, 2e9),
  lquery: quoted(list(fc.oneof(word, one('*', '*{1,2}', '!a|b@*%', 'a{2,}')), '.')),
  ltree: quoted(labels),
  ltxtquery: quoted(text`${word}${one('', '@', '*%')} & !(${word} | ${word})`),
  query_int: quoted(text`${integer(0, 99)} & !(${integer(0, 99)} | ${integer(0, 99)})`),
  // PostgreSQL 18.4 omits the upper bound from the text if the lower one has `~`, so such a value is refused there.
  seg: quoted(text`${one('', '<')}${integer(1, 99)}.${integer(1, 999)} .. ${integer(100, 999)}`),
  upc: quoted(one('220356483481')),
});
