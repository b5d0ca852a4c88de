import { writeFileSync } from 'node:fs';
import { SCHEMA_FILE, SCHEMA_TEXT } from './schema-file.ts';

writeFileSync(SCHEMA_FILE, SCHEMA_TEXT);
