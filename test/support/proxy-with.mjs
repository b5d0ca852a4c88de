/**
 * Runs a proxy of the playground with other settings. PGMM_TEST_CONFIG has them as JSON, and PGMM_TEST_MAIN names the
 * program. The file N.json in the folder PGMM_TEST_NODES has settings for the next start of node N; its `nodes` are
 * merged into the entries of the node list. PGMM_TEST_PRELOAD is the URL of a module to load first. This file is
 * JavaScript so that a built proxy starts without a compiler.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parse, stringify } from 'yaml';

const at = process.argv.indexOf('--config') + 1;
const file = process.argv[at];
const config = { ...parse(readFileSync(file, 'utf8')), ...JSON.parse(process.env.PGMM_TEST_CONFIG ?? '{}') };
const ownFile = join(process.env.PGMM_TEST_NODES ?? '', `${config.node}.json`);
const own = existsSync(ownFile) ? JSON.parse(readFileSync(ownFile, 'utf8')) : {};
const changed = `${file}.changed.yaml`;
const nodes = config.nodes.map((node, i) => ({ ...node, ...own.nodes?.[i] }));
writeFileSync(changed, stringify({ ...config, ...own, nodes }));
process.argv[at] = changed;
if (process.env.PGMM_TEST_PRELOAD !== undefined) await import(process.env.PGMM_TEST_PRELOAD);
await import(pathToFileURL(process.env.PGMM_TEST_MAIN).href);
