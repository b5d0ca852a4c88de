import { INSTALL_SQL } from '../../../src/catalog/install.ts';

export const SCHEMA_FILE = new URL('../../../src/catalog/schema.sql', import.meta.url);

export const SCHEMA_TEXT = `-- Generated from src/catalog/sql/ by "npm run catalog:schema". Do not edit.
--
-- The proxy runs these statements in every database. All grants are at the end. The event triggers and the publication
-- are not here: src/catalog/install.ts creates them afterwards.

${INSTALL_SQL}`;
