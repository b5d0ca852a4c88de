/**
 * Runs a proxy of the playground with a test's settings. This file is JavaScript so that a built proxy starts without a
 * compiler. It reads these variables:
 *
 * - PGMM_TEST_MAIN names the program, and PGMM_TEST_PRELOAD is the URL of a module to load first.
 * - PGMM_TEST_CONFIG is a JSON list of settings. They are merged into the playground's file before the first start, so
 *   a test can edit that file afterwards.
 * - PGMM_TEST_NODES is a folder in which N.json has settings for the next start of node N. Its `nodes` are merged into
 *   the entries of the node list.
 * - PGMM_TEST_AUDITED is the node that audits every commit, unless PGMM_WAL_AUDIT is set.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';

const { env, argv } = process;
const at = argv.indexOf('--config') + 1;
const file = argv[at];
const text = readFileSync(file, 'utf8');
const node = /^node: (\d+)/m.exec(text)?.[1];

const isSection = (value) => value?.constructor === Object;

/** A section keeps the settings that `changes` does not name. Null removes a setting. */
function merge(config, changes) {
  const merged = { ...config };
  for (const [name, value] of Object.entries(changes))
    merged[name] = isSection(value) ? merge(isSection(config[name]) ? config[name] : {}, value) : (value ?? undefined);
  return merged;
}

async function rewrite(target, change) {
  const { parse, stringify } = await import('yaml');
  writeFileSync(target, stringify(change(parse(readFileSync(file, 'utf8')))));
}

if (text.startsWith('# Written by'))
  await rewrite(file, (config) => JSON.parse(env.PGMM_TEST_CONFIG).reduce(merge, config));
if (env.PGMM_TEST_NODES !== undefined) {
  const ownFile = join(env.PGMM_TEST_NODES, `${node}.json`);
  const own = existsSync(ownFile) ? JSON.parse(readFileSync(ownFile, 'utf8')) : {};
  argv[at] = `${file}.changed.yaml`;
  await rewrite(argv[at], (config) => ({
    ...config,
    ...own,
    nodes: config.nodes.map((entry, i) => ({ ...entry, ...own.nodes?.[i] })),
  }));
}
if (node === env.PGMM_TEST_AUDITED) env.PGMM_WAL_AUDIT ??= 'all';
if (env.PGMM_TEST_PRELOAD !== undefined) await import(env.PGMM_TEST_PRELOAD);
await import(pathToFileURL(env.PGMM_TEST_MAIN).href);
