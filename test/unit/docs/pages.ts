import { existsSync, readdirSync, readFileSync } from 'node:fs';

export const ROOT = new URL('../../../', import.meta.url);

export const read = (path: string): string => readFileSync(new URL(path, ROOT), 'utf8');

/** Whether the file exists, and has the heading that the URL's fragment names, if any. */
export function exists(target: URL): boolean {
  if (!existsSync(target)) return false;
  if (target.hash === '') return true;
  const text = read(target.href).toLowerCase();
  const headings = text.match(/(?<=^#+ ).*/gm) ?? [];
  return headings.some((title) => `#${title.replaceAll(/[^\w -]/g, '').replaceAll(' ', '-')}` === target.hash);
}

/** The files below a folder of the repository whose names end so. */
export const filesIn = (folder: string, ending: string): string[] =>
  readdirSync(new URL(folder, ROOT), { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith(ending))
    .map((name) => `${folder}/${name}`);

export const PAGES: readonly string[] = ['README.md', ...filesIn('docs', '.md')];

/** The contents of a page's code blocks in one language. */
export const blocksOf = (page: string, language: string): string[] =>
  [...read(page).matchAll(/```(\w*)\n(.*?)```/gs)].filter((match) => match[1] === language).map((match) => match[2]);

/** config.example.yaml with a valid secret in place of its placeholder. */
export const exampleConfig = (): string => read('config.example.yaml').replace('CHANGE-ME', '0123456789abcdef');
