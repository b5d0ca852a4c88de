import { foreignKeys, keys } from './keys.ts';
import { locks } from './locks.ts';
import { reading } from './reading.ts';
import { rows } from './rows.ts';
import { schema } from './schema.ts';
import type { Section } from './scenario.ts';

/** The sections, in the order of docs/internals/conflict-scenarios.md. */
export const SECTIONS: readonly Section[] = [rows, keys, foreignKeys, reading, locks, schema];
