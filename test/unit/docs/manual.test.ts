import { spawnSync } from 'node:child_process';
import { dirname, join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { parse } from 'yaml';
import { checkPeerTls } from '../../../src/cli/check/peer-tls.ts';
import { loadProgram } from '../../../src/cli/program.ts';
import { parseConfig } from '../../../src/config/load.ts';
import { configSchema } from '../../../src/config/schema.ts';
import { has } from '../../support/programs.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { blocksOf, exampleConfig, exists, filesIn, PAGES, read, ROOT } from './pages.ts';

const program = await loadProgram();

/** Behind `pgmm`, these name a connection in pg_stat_activity and no command. */
const APPLICATION_NAMES = ['advisory locks'];

/** What follows `pgmm` in a page's shell blocks and code spans. */
function commandsIn(page: string): string[] {
  const lines = blocksOf(page, 'sh').flatMap((block) => block.replaceAll('\\\n', ' ').split('\n'));
  const spans = [
    ...read(page)
      .replaceAll(/```.*?```/gs, '')
      .matchAll(/`([^`]+)`/g),
  ].map(([, span]) => span);
  const call = /(?:^|&&|;|\$\()\s*(?:npx |sudo (?:-u \w+ )?|\w+=\S+ )*pgmm\s+([^#&;>)]+)/g;
  return [...lines, ...spans].flatMap((line) =>
    [...line.matchAll(call)].map(([, rest]) => rest.split(' | ')[0].trim()),
  );
}

/** The commands and options in a call that the program does not know. */
function unknownWords(words: readonly string[], command = program): string[] {
  if (command.commands.length > 0 && /^[a-z]/.test(words.at(0) ?? '')) {
    const inner = command.commands.find((one) => one.name() === words[0]);
    return inner === undefined ? [words[0]] : unknownWords(words.slice(1), inner);
  }
  const known = ['--help', ...command.options.map(({ long }) => long)];
  return words.filter((word) => word.startsWith('--') && !known.includes(word.split('=')[0]));
}

describe('the manual', () => {
  it('shows commands and options that pgmm has', () => {
    const calls = PAGES.flatMap((page) =>
      commandsIn(page)
        .filter((call) => !APPLICATION_NAMES.includes(call))
        .map((call) => ({ page, call })),
    );
    expect(calls.length).toBeGreaterThan(80);
    expect(unknownWords(['dev', 'up', '--nodes', '2', '--wrong'])).toEqual(['--wrong']);
    expect(calls.filter(({ call }) => unknownWords(call.split(/\s+/)).length > 0)).toEqual([]);
  });

  it('shows settings that the schema takes', () => {
    const examples = PAGES.flatMap((page) =>
      blocksOf(page, 'yaml').map((block) => ({ page, value: parse(block) as object })),
    ).filter(({ value }) => Object.keys(value).some((key) => key in configSchema.shape));
    expect(examples.length).toBeGreaterThan(5);
    for (const { page, value } of examples) expect(configSchema.partial().safeParse(value).error, page).toBeUndefined();
  });

  it.each(PAGES)('links from %s to files and headings that exist', (page) => {
    const broken = [...read(page).matchAll(/\]\((?!https?:)([^)\s]+)\)/g)]
      .map(([, link]) => link)
      .filter((link) => !exists(new URL(link, new URL(page, ROOT))));
    expect(broken).toEqual([]);
  });

  it("lists every page in its index, or in that of the developers' pages", () => {
    const listed = ['docs/README.md', 'docs/internals/README.md'].flatMap((index) =>
      [...read(index).matchAll(/\]\(([^)#]+)\)/g)].map(([, link]) => join(dirname(index), link)),
    );
    expect(filesIn('docs', '.md').filter((page) => !listed.includes(page))).toEqual([]);
  });

  it('has every page that the program, its tests and its example files name', () => {
    const files = [
      ...['src', 'test', 'bench'].flatMap((folder) => filesIn(folder, '.ts')),
      ...filesIn('src', '.sql'),
      ...['.json', '.yaml', '.yml', 'Dockerfile'].flatMap((ending) => filesIn('docker', ending)),
      ...['.service', '.yaml'].flatMap((ending) => filesIn('packaging', ending)),
      ...['config.example.yaml', 'CONTRIBUTING.md', ...PAGES],
    ];
    const mentions = files.flatMap((file) =>
      [...read(file).matchAll(/(?<![\w/])docs\/[\w/-]+\.md/g)].map(([page]) => ({ file, page })),
    );
    expect(mentions.length).toBeGreaterThan(50);
    expect(mentions.filter(({ page }) => !PAGES.includes(page))).toEqual([]);
  });

  it('has shell blocks that stop at their first failing line', () => {
    // The blocks for the playground are lists of examples.
    const blocks = PAGES.filter((page) => !/README|playground/.test(page)).flatMap((page) => blocksOf(page, 'sh'));
    const joined = (text: string) => text.replaceAll(/<<'(\w+)'.*?\n\1|"[^"]*"|(?:&&|\\)\n/gs, '').trim();
    expect(blocks.filter((text) => joined(text).includes('\n'))).toEqual([]);
    // That unit stops at once, and its servers only afterwards.
    expect(blocks.filter((text) => /systemctl stop .*postgresql\s/.test(text))).toEqual([]);
  });

  it.runIf(has('openssl'))('makes a certificate for a node that "pgmm check" accepts', async () => {
    const cwd = makeTempDir('manual');
    onTestFinished(() => removeTempDir(cwd));
    const script = blocksOf('docs/security.md', 'sh').find((block) => block.startsWith('openssl'))!;
    expect(spawnSync('sh', ['-ec', script], { cwd }).status).toBe(0);
    const setting = blocksOf('docs/security.md', 'yaml').find((block) => block.startsWith('peer_tls'))!;
    const config = parseConfig(exampleConfig() + setting, join(cwd, 'pgmm.yaml'));
    expect(await checkPeerTls(config)).toMatchObject([{ status: 'ok' }]);
  });
});
