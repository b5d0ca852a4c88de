import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { postgresOf } from '../../../src/cli/init/options.ts';
import { fetchJoinInfo, type JoinOptions } from '../../../src/cli/join/config.ts';
import { Keyring } from '../../../src/cluster/secrets/keyring.ts';
import { loadConfig } from '../../../src/config/load.ts';
import { PASSWORDS } from '../../../src/config/own-passwords.ts';
import type { Config } from '../../../src/config/schema.ts';
import { parseDuration, parseSize } from '../../../src/config/values.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

const VALUE = 'the blue kettle of Köln';
let dir: string;
let file: string;

beforeEach(() => {
  dir = makeTempDir('typed');
  file = join(dir, 'value');
});
afterEach(() => removeTempDir(dir));

function load(settings: object, secret: object = { secret: '0123456789abcdef' }): Config {
  const nodes = [1, 2].map((id) => ({ id, peer: { host: 'a', port: id } }));
  const config = { node: 1, cluster: { name: 'c', ...secret }, data_dir: 'data', nodes, ...settings };
  writeFileSync(join(dir, 'pgmm.yaml'), JSON.stringify(config));
  return loadConfig(join(dir, 'pgmm.yaml'));
}

const secretOfFile = (): string => load({}, { secret_file: file }).cluster.secret;
const SERVER = { postgresHost: 'a', postgresPort: 1, postgresUser: 'u' };

const READERS: Readonly<Record<string, () => string | undefined>> = {
  'cluster.secret_file': secretOfFile,
  'postgres.password_file': () => load({ postgres: { password_file: file } }).postgres.password,
  'referee.password_file': () => load({ referee: { url: 'redis://h', password_file: file } }).referee?.password,
  '--postgres-password-file': () => postgresOf({ ...SERVER, postgresPasswordFile: file }).password,
};

const HARMLESS = {
  'no line end': VALUE,
  'the line end of Windows': `${VALUE}\r\n`,
  'the line end of old Macs': `${VALUE}\r`,
  'a byte order mark': `\uFEFF${VALUE}\r\n`,
  'a space at the end': `${VALUE} \n`,
  'a non-breaking space at the end': `${VALUE}\u00A0\n`,
  'empty lines': `\n${VALUE}\n\n`,
  indentation: `\t${VALUE}\n`,
};

const REFUSED: readonly [string, string | Buffer, string][] = [
  ['UTF-16', Buffer.from(`\uFEFF${VALUE}\r\n`, 'utf16le'), 'is not in UTF-8'],
  ['UTF-16 without a mark', Buffer.from('0123456789abcdef', 'utf16le'), 'is not in UTF-8'],
  ['Windows-1252', Buffer.from(VALUE, 'latin1'), 'is not in UTF-8'],
  ['a zero-width space', `${VALUE}\u200B\n`, 'contains the invisible character U+200B'],
  ["a shell's variable", '${CLUSTER_SECRET_VALUE}\n', 'is a variable that has not been replaced'],
  ["a template's variable", '{{ vault_cluster_secret }}\n', 'is a variable that has not been replaced'],
  ['too much text', 'x'.repeat(5 << 20), 'is larger than 4 MB'],
];

describe.each(Object.entries(READERS))('%s', (name, read) => {
  it.each(Object.entries(HARMLESS))('gives the value of a file with %s', (_, content) => {
    writeFileSync(file, content);
    expect(read()).toBe(VALUE);
  });

  it.each(REFUSED)('names the file and the cause for %s', (_, content, cause) => {
    writeFileSync(file, content);
    expect(read).toThrow(`${name}: ${file} ${cause}`);
  });
});

it.each(Object.entries(HARMLESS))('a running proxy reads a new password with %s', (_, content) => {
  writeFileSync(file, 'old');
  const passwords = load({ postgres: { password_file: file } }).postgres[PASSWORDS];
  writeFileSync(file, content);
  expect(passwords?.refresh()).toBe(VALUE);
});

it('refuses the files of pgmm join and of the telemetry in the same way', async () => {
  writeFileSync(file, Buffer.from(VALUE, 'latin1'));
  const joining = fetchJoinInfo({ member: 'http://127.0.0.1:1', secretFile: file } as JoinOptions);
  await expect(joining).rejects.toThrow(`--secret-file: ${file} is not in UTF-8`);
  const telemetry = { endpoint: 'http://h', authorization_file: file };
  expect(() => load({ telemetry })).toThrow(`telemetry.authorization_file: ${file} is not in UTF-8`);
});

it('accepts several lines as a secret, but not as a password', () => {
  writeFileSync(file, '0123456789 \r\nabcdef\r\n');
  expect(secretOfFile()).toBe('0123456789\nabcdef');
  expect(READERS['postgres.password_file']).toThrow('has more than one line');
});

it('refuses a variable in the configuration file', () => {
  expect(() => load({}, { secret: '${CLUSTER_SECRET_VALUE}' })).toThrow('cluster.secret: is a variable');
  expect(() => load({ postgres: { password: '${PASSWORD}' } })).toThrow('postgres.password: is a variable');
  expect(load({ postgres: { password: '$ecret{1}' } }).postgres.password).toBe('$ecret{1}');
});

it.each([
  ['UTF-16', Buffer.from('\uFEFFnode: 1\n', 'utf16le'), 1],
  ['Windows-1252', Buffer.from('node: 1\n# Köln\n', 'latin1'), 2],
])('refuses a configuration file in %s with the line', (_, content, line) => {
  writeFileSync(file, content);
  expect(() => loadConfig(file)).toThrow(`${file}:${line}:1: is not in UTF-8: save the file in that encoding`);
});

describe('a secret that 0.10 has recorded', () => {
  const record = (secret: string): void => {
    mkdirSync(join(dir, 'data'));
    expect(new Keyring(join(dir, 'data'), secret).accepted).toEqual([secret]);
  };

  it.each([
    ['a byte order mark', `\uFEFF${VALUE}\r\n`, `\uFEFF${VALUE}`],
    ['a space', `${VALUE} \n`, `${VALUE} `],
    ['an empty line', `${VALUE}\n\n`, `${VALUE}\n`],
    ['invalid bytes', Buffer.from(VALUE, 'latin1'), 'the blue kettle of K\uFFFDln'],
  ])('keeps %s until the file changes', (_, content, recorded) => {
    record(recorded);
    writeFileSync(file, content);
    expect(secretOfFile()).toBe(recorded);
    writeFileSync(file, '0123456789abcdef \n');
    expect(secretOfFile()).toBe('0123456789abcdef');
  });

  it('can be a variable', () => {
    const secret = '${CLUSTER_SECRET_VALUE}';
    record(secret);
    expect(load({}, { secret }).cluster.secret).toBe(secret);
  });
});

it('reads every duration and size with decimals', () => {
  for (let n = 1; n < 100_000; n += 7) expect(parseDuration(`${(n / 1000).toFixed(3)}s`)).toBe(n);
  const durations = ['16.1s', '4.1min', '1.1h', '.5s', '1.5ms', '0.1ms'];
  expect(durations.map(parseDuration)).toEqual([16_100, 246_000, 3_960_000, 500, 2, undefined]);
  expect(['1.1MB', '0.3GB', '1.5kB', '0.0B'].map(parseSize)).toEqual([1_153_434, 322_122_547, 1536, 0]);
});
