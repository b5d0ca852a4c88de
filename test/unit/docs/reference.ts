import { format } from 'prettier';
import type { z } from 'zod';
import { DUE } from '../../../src/config/changes.ts';
import { DEFAULTS } from '../../../src/config/defaults.ts';
import { settingSchemas } from '../../../src/config/shape.ts';
import { read } from './pages.ts';

const HEAD = `# Configuration

<!-- Made by "npm run docs:configuration" from src/config and the comments of config.example.yaml. -->

Each node has one YAML file, such as [config.example.yaml](../../config.example.yaml). \`pgmm check --config FILE\` checks
it. \`pgmm reload --config FILE\` applies the changes that need no restart, and names the others.

Durations take ms, s, min or h. Sizes take B, kB, MB or GB, where 1 kB is 1024 bytes. Relative paths start at the file's
folder. An unknown setting is an error. In an optional group, "required" holds only where the group is given.`;

/** The text of docs/reference/configuration.md: values, defaults and reloads from the program, purposes from the example. */
export function configurationReference(): Promise<string> {
  const settings = settingSchemas();
  const purposes = readPurposes();
  const groupOf = (name: string): string => name.split(/[.[]/)[0];
  const sections = [...new Set(settings.map(([name]) => groupOf(name)))].flatMap((group) => [
    `## \`${group}\``,
    purposes.get(group) ?? '',
    ['| setting | value | default | a change takes |', '| - | - | - | - |']
      .concat(settings.filter(([name]) => groupOf(name) === group).map(row))
      .join('\n'),
    [...purposes]
      .filter(([name]) => name.startsWith(`${group}.`))
      .map(([name, text]) => `- \`${name.slice(group.length + 1)}\`: ${text.replaceAll('\n', '\n  ')}`)
      .join('\n'),
  ]);
  return format([HEAD, ...sections].join('\n\n'), { parser: 'markdown', printWidth: 120, proseWrap: 'always' });
}

function row([name, schema]: [string, z.ZodType]): string {
  // A setting says what it takes when it is given nothing.
  const value = schema
    .safeParse(null, { reportInput: true })
    .error!.issues[0].message.replaceAll(/^expected | with its unit.*|, got nothing$/g, '');
  const preset = name
    .split(/(?:\[\])?\./)
    .reduce<unknown>((group, key) => (group as Record<string, unknown> | undefined)?.[key], DEFAULTS);
  const without = schema.safeParse(undefined).success ? 'none' : 'required';
  const shown = preset === undefined ? without : `\`${JSON.stringify(preset).replaceAll('"', '')}\``;
  return `| \`${name}\` | ${value} | ${shown} | ${DUE[name]} |`;
}

/** The comment above each setting of the example, as Markdown, by `group` or `group.key`. */
function readPurposes(): Map<string, string> {
  const purposes = new Map<string, string>();
  let group = '';
  for (const [, comment, indent, key] of read('config.example.yaml').matchAll(
    /^((?: *# .*\n)*)( *)(?:#|- )?(\w+):/gm,
  )) {
    if (indent === '') group = key;
    if (comment !== '') purposes.set(indent === '' ? key : `${group}.${key}`, asMarkdown(comment));
  }
  return purposes;
}

/** An indented word with its explanation becomes an item of a list. */
const asMarkdown = (comment: string): string =>
  comment
    .replaceAll(/^ *# {3}(\S+) {2,}/gm, '- `$1`: ')
    .replaceAll(/^ *# +/gm, '')
    .replaceAll(/docs\/([\w/-]+\.md)/g, '[$1](../$1)')
    .trim();
