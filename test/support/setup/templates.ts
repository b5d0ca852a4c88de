import { rmSync } from 'node:fs';
import { makeTempDir } from '../temp-dir.ts';

/** Creates the directory in which initdb.ts keeps its templates for the length of the run. */
export function setup(): () => void {
  const directory = makeTempDir('templates');
  process.env['PGMM_TEST_TEMPLATES'] = directory;
  return () => rmSync(directory, { recursive: true });
}
