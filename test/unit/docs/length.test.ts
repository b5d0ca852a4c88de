import { expect, it } from 'vitest';
import { filesIn, read } from './pages.ts';

const MAX_WORDS = 42_000;

/** The pages for users, including the generated ones. The architecture and the internals are for developers. */
const USERS_PAGES = [
  'README.md',
  'docs/README.md',
  'docs/security.md',
  ...['tutorial', 'how-to', 'tools', 'reference'].flatMap((folder) => filesIn(`docs/${folder}`, '.md')),
];

/** Counts as `wc -w` does, so code and the bars of tables count too. */
const wordsIn = (page: string): number => read(page).match(/\S+/g)?.length ?? 0;

it("keeps the README and the users' manual within their limit of words", () => {
  expect(USERS_PAGES.reduce((sum, page) => sum + wordsIn(page), 0)).toBeLessThanOrEqual(MAX_WORDS);
});

it('counts every page that is not for developers', () => {
  const others = filesIn('docs', '.md').filter((page) => !USERS_PAGES.includes(page));
  expect(others.filter((page) => !page.startsWith('docs/internals/'))).toEqual(['docs/architecture.md']);
});
