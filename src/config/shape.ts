import * as z from 'zod';
import { configSchema } from './schema.ts';

/** Returns the names of the settings in the group at `path`, or an empty list if the path is not a group. */
export function knownKeys(path: readonly PropertyKey[]): string[] {
  let at: unknown = configSchema;
  for (const part of path) {
    const inner = unwrap(at);
    if (inner instanceof z.ZodArray) at = inner.element;
    else if (inner instanceof z.ZodObject) at = (inner.shape as Record<string, unknown>)[String(part)];
    else return [];
  }
  const inner = unwrap(at);
  return inner instanceof z.ZodObject ? Object.keys(inner.shape) : [];
}

/** Returns the full name of every setting, but not of the groups. A setting in a list is written as `nodes[].id`. */
export const allSettings = (): string[] => settingSchemas().map(([name]) => name);

/** Returns the full name of every setting together with the schema of its value. */
export function settingSchemas(at: z.ZodType = configSchema, name = ''): [string, z.ZodType][] {
  const inner = unwrap(at);
  if (inner instanceof z.ZodArray && unwrap(inner.element) instanceof z.ZodObject)
    return settingSchemas(inner.element as z.ZodType, `${name}[]`);
  if (!(inner instanceof z.ZodObject)) return [[name, at]];
  return Object.entries(inner.shape as Record<string, z.ZodType>).flatMap(([key, value]) =>
    settingSchemas(value, name === '' ? key : `${name}.${key}`),
  );
}

/** Returns the schema of a value as it is written in the file. */
export function unwrap(schema: unknown): unknown {
  if (schema instanceof z.ZodDefault || schema instanceof z.ZodPrefault || schema instanceof z.ZodOptional) {
    return unwrap(schema.unwrap());
  }
  // A Zod pipe has two sides, and the schema of the value in the file is normally `in`. With `z.preprocess` it is
  // `out`, because `in` only normalizes alternative spellings.
  if (schema instanceof z.ZodPipe) return unwrap(schema.in instanceof z.ZodTransform ? schema.out : schema.in);
  return schema;
}
