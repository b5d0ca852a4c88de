import { Ajv } from 'ajv';
import { expect, it } from 'vitest';
import { parse } from 'yaml';
import { configSchema } from '../../../src/config/schema.ts';
import { exampleConfig, read } from '../docs/pages.ts';

const validate = new Ajv({ useDefaults: true }).compile(JSON.parse(read('config.schema.json')) as object);

it.each([
  ['{}', true],
  ['referee: redis://a', true],
  ['referee: { url: "redis://a", timeout: 1.5s }', true],
  ['session: { workers: auto, drain_delay: 0, max_input: 10MB }', true],
  ['access: [{ action: reject, users: [a] }]', true],
  ['session: { workers: many }', false],
  ['session: { drain_delay: 5 }', false],
  ['session: { max_input: 10s }', false],
  ['listen: { port: 70000 }', false],
  ['listen: { prot: 1 }', false],
  ['nodes: [{ peer: { host: a, port: 1 } }]', false],
  ['reads: { level: any }', false],
  ['databases: []', false],
])('the JSON Schema and the proxy agree on %s', (text, isValid) => {
  const values = { ...(parse(exampleConfig()) as object), ...(parse(text) as object) };
  expect([validate(values), configSchema.safeParse(values).success]).toEqual([isValid, isValid]);
});
