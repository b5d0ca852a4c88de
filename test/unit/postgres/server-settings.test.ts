import { describe, expect, it } from 'vitest';
import { findDrift, listEntry, type NamedValues } from '../../../src/postgres/server-profile.ts';
import { belongsToMachine, shownValue, type Setting } from '../../../src/postgres/server-settings.ts';

const setting = (vartype: string, unit: string | null): Setting => ({
  name: 'one',
  context: 'user',
  source: 'default',
  bootValue: null,
  resetValue: null,
  isPending: false,
  vartype,
  unit,
  min: '-1',
  max: '2147483647',
});

it.each([
  ['integer', '8kB', '16384', '128MB'],
  ['integer', '8kB', ' 1.5 GB', '1536MB'],
  ['integer', 'ms', '600s', '10min'],
  ['integer', 'ms', '0', '0'],
  ['integer', 'kB', '-1', '-1'],
  ['integer', null, '0x10', '16'],
  ['integer', null, '010', '8'],
  ['integer', null, '1e3', '1000'],
  ['integer', 'kB', '1h', '1h'],
  ['real', null, '1.10', '1.1'],
  ['bool', null, 'N', 'off'],
  ['bool', null, '1', 'on'],
])('shows the %s of unit %s "%s" as %s', (vartype, unit, text, shown) => {
  expect(shownValue(setting(vartype, unit), text)).toBe(shown);
});

it('tells the settings of a machine from those with similar names', () => {
  const own = ['port', 'ssl_key_file', 'unix_socket_group', 'recovery_target_lsn', 'dynamic_library_path'];
  const common = ['search_path', 'log_file_mode', 'recovery_prefetch', 'ssl_min_protocol_version', 'bonjour.app'];
  expect([...own, ...common].filter(belongsToMachine)).toEqual(own);
});

describe('the comparison of two servers', () => {
  const profile = (version: string, values: Record<string, string>, configured: string[] = []): NamedValues => [
    ...Object.entries({ version, ...values }),
    listEntry('configured', configured),
  ];
  const names = (own: NamedValues, other: NamedValues): string[] => findDrift(own, other).map(({ name }) => name);

  it('ignores the defaults of another major version, unless they change results', () => {
    const [one, other] = ['1', '2'].map((value) => ({
      'setting io_limit': value,
      'setting work_mem': value,
      'setting timezone': value,
    }));
    expect(names(profile('17.1', one), profile('17.2', other))).toEqual(Object.keys(one));
    expect(names(profile('17.1', one), profile('18.1', other, ['work_mem']))).toEqual(Object.keys(one).slice(1));
  });

  it('finds a custom setting that only one server has, unless the other proxy is too old to list it', () => {
    const other = profile('18.1', { 'setting app.key': 'digest' });
    expect(findDrift(profile('18.1', {}), other)).toEqual([
      { name: 'setting app.key', here: 'unset', there: 'set', isTuning: true },
    ]);
    expect(findDrift(other, [['version', '18.1']])).toEqual([]);
  });

  it('names the first rule that differs, also in case or order', () => {
    const rules = (text: string): NamedValues => profile('18.1', { 'pg_hba.conf host': text });
    expect(findDrift(rules('a\nb\nc'), rules('a\nc\nb'))).toEqual([
      { name: 'pg_hba.conf host rule 2', here: 'b', there: 'c' },
    ]);
    expect(names(rules('host all Ann'), rules('host all ann'))).toHaveLength(1);
  });
});
