import { posix } from 'node:path';
import { format } from 'prettier';
import { commandsPage, manPage } from './commands-page.ts';
import { jsonSchema } from './json-schema.ts';
import { metricsPage } from './metrics-page.ts';
import { settingsPage } from './settings-page.ts';

const SOURCES: Readonly<Record<string, () => string | Promise<string>>> = {
  'docs/reference/commands.md': commandsPage,
  'docs/reference/configuration.md': settingsPage,
  'docs/reference/metrics.md': metricsPage,
  'config.schema.json': () => format(jsonSchema(), { parser: 'json', printWidth: 120 }),
  'packaging/pgmm.1': manPage,
};

export const GENERATED_PAGES: readonly string[] = Object.keys(SOURCES);

/** The text of a page that is generated from the code. A mention of another page becomes a link. */
export async function generate(page: string): Promise<string> {
  if (!page.endsWith('.md')) return await SOURCES[page]();
  const text = (await SOURCES[page]()).replaceAll(
    /docs\/[\w/-]+\.md/g,
    (target) => `[${posix.basename(target)}](${posix.relative(posix.dirname(page), target)})`,
  );
  return await format(text, { parser: 'markdown', printWidth: 120, proseWrap: 'always' });
}
