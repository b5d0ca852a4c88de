import { describe, expect, it } from 'vitest';
import { exists, filesIn, PAGES, read, ROOT } from './pages.ts';

const SOURCES = ['.ts', '.js', '.sql'].flatMap((ending) => filesIn('src', ending));
const COMMENT = /(?:^ *\*|\/\*\*|\/\/|--) .*/gm;
const PATH = /[\w./-]*\w\.(?:ts|sql|md)\b(?:#[\w-]+)?/g;

/** Whether a path exists relative to the folder of `file`, or to a folder above it. */
const resolves = (path: string, file: string): boolean =>
  file.split('/').some((_, levels) => exists(new URL('../'.repeat(levels) + path, new URL(file, ROOT))));

describe('references to files', () => {
  it('are valid in the comments of the source', () => {
    const references = SOURCES.flatMap((file) => {
      const comments = read(file).match(COMMENT) ?? [];
      return comments.flatMap((comment) => comment.match(PATH) ?? []).map((path) => ({ file, path }));
    });
    expect(references.length).toBeGreaterThan(100);
    expect(references.filter(({ file, path }) => !resolves(path, file))).toEqual([]);
  });

  it('are valid in the manual, which may omit the leading folders', () => {
    const files = [...SOURCES, ...filesIn('test', '.ts'), ...filesIn('bench', '.ts')].map((file) => `/${file}`);
    const references = [...PAGES, 'CONTRIBUTING.md'].flatMap((page) =>
      [...read(page).matchAll(/`([\w./-]+\.(?:ts|sql))`/g)].map(([, path]) => ({ page, path })),
    );
    expect(references.length).toBeGreaterThan(100);
    expect(references.filter(({ path }) => !files.some((file) => file.endsWith(`/${path}`)))).toEqual([]);
  });
});
