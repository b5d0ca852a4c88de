import { existsSync, readdirSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { read, ROOT } from './pages.ts';

const [prose, features] = read('docs/architecture.md').split('## Features\n');
const pathsIn = (text: string): string[] =>
  [...text.matchAll(/`([\w./-]+(?:\.ts|\.sql|\/))`/g)].map(([, path]) => path);
/** The folder of each column of the table of features, after its first. */
const COLUMNS = ['sql/', 'session/features/', 'catalog/sql/', ''];

describe('docs/architecture.md', () => {
  it('names files and folders that exist', () => {
    const rows = features.split('\n').filter((line) => line.startsWith('| '));
    const cells = rows.slice(2).map((row) => row.split('|').slice(2, -1));
    const paths = [
      ...pathsIn(prose).filter((path) => !['src/', 'core/', 'test/sim/'].includes(path)),
      ...cells.flatMap((row) => row.flatMap((cell, at) => pathsIn(cell).map((path) => COLUMNS[at] + path))),
    ];
    expect(paths.length).toBeGreaterThan(100);
    expect(paths.filter((path) => !existsSync(new URL(`src/${path}`, ROOT)))).toEqual([]);
  });

  it('names every folder of src', () => {
    const folders = readdirSync(new URL('src/', ROOT)).filter((name) => !name.includes('.'));
    expect(folders.filter((folder) => !pathsIn(prose).includes(`${folder}/`))).toEqual([]);
  });
});
