// Compiles the program into a few files, because Node.js spends more time on finding and linking 850 modules than on
// running them. Each command still loads only the code that it uses.
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { SourceMap } from 'node:module';
import { dirname, join, relative, resolve } from 'node:path';
import { build } from 'esbuild';

/** The modules that begin a process or a thread. */
export const ENTRY_POINTS = ['main.ts', 'proxy/worker.ts', 'sql/classifier-thread.ts'];
/** These packages load files of their own, or serve only optional features. */
const EXTERNAL = [
  'msgpackr',
  'libpg-query',
  'pg-native',
  'ioredis',
  'debug',
  '@opentelemetry/exporter-trace-otlp-http',
];
const BROWSER_SCRIPTS = 'admin/page/browser';
/** Reserves the line for `prologue`, so that the source maps stay valid. */
const PROLOGUE = '// prologue';

/**
 * Keeps two things as Node.js has them. A module gets the URL that it would have as a file of its own, from which it
 * finds the files that it reads. A CommonJS package that is imported at run time keeps its named exports.
 */
const asSeparateModules = (source) => ({
  name: 'separate-modules',
  setup({ onLoad }) {
    onLoad({ filter: /\.ts$/ }, ({ path }) => {
      const url = `new URL(${JSON.stringify(relative(source, path).replace(/\.ts$/, '.js'))}, __dist).href`;
      const contents = readFileSync(path, 'utf8')
        .replaceAll('import.meta.url', () => url)
        .replaceAll(/await import\('[^.'][^']*'\)/g, '$&.then((module) => ({ ...module.default, ...module }))');
      return { contents, loader: 'ts' };
    });
  },
});

/** Returns the source of each line of a compiled file, in the format that src/runtime/stack-traces.ts reads. */
function sourceLines(text, map) {
  const entries = new SourceMap(JSON.parse(map));
  const ranges = [];
  for (const [at, line] of text.split('\n').entries()) {
    const { originalSource, originalLine } = entries.findEntry(at, line.length - line.trimStart().length);
    if (originalSource === undefined) continue;
    const file = originalSource.replace(/^.*(?=node_modules\/)|^(\.\.\/)+/, '');
    if (ranges.at(-1)?.file !== file) ranges.push({ file, first: at + 1, lines: [] });
    ranges.at(-1).lines.push(originalLine + 1);
  }
  return JSON.stringify(ranges);
}

/** The bundled CommonJS packages need `require` for the modules of Node.js. */
const prologue = (toDist, lines) =>
  [
    `import { createRequire as __createRequire } from 'node:module';`,
    `const require = __createRequire(import.meta.url), __dist = new URL('${toDist}/', import.meta.url);`,
    `(globalThis.pgmmSourceLines ??= new Map()).set(import.meta.url, ${JSON.stringify(lines)});`,
  ].join(' ');

/**
 * Compiles `root`/src into `root`/dist, except the SQL files. The entry points, named by their paths below src, can
 * be imported from the result.
 */
export async function bundle(root, entryPoints = ENTRY_POINTS) {
  const [source, dist] = ['src', 'dist'].map((name) => resolve(root, name));
  const { outputFiles } = await build({
    absWorkingDir: resolve(root),
    entryPoints: entryPoints.map((file) => join(source, file)),
    outbase: source,
    outdir: dist,
    chunkNames: 'chunks/[name]-[hash]',
    bundle: true,
    splitting: true,
    format: 'esm',
    platform: 'node',
    target: 'node26',
    external: EXTERNAL,
    banner: { js: PROLOGUE },
    sourcemap: true,
    sourcesContent: false,
    plugins: [asSeparateModules(source)],
    logLevel: 'error',
    write: false,
  });
  const files = new Map(outputFiles.map(({ path, text }) => [path, text]));
  for (const [path, text] of files) {
    if (!path.endsWith('.js')) continue;
    const line = () => prologue(relative(dirname(path), dist) || '.', sourceLines(text, files.get(`${path}.map`)));
    files.set(path, text.replace(PROLOGUE, line));
  }
  for (const name of scriptsIn(join(source, BROWSER_SCRIPTS)))
    files.set(join(dist, BROWSER_SCRIPTS, name), readFileSync(join(source, BROWSER_SCRIPTS, name), 'utf8'));
  replaceScripts(dist, files);
}

const scriptsIn = (folder) =>
  existsSync(folder) ? readdirSync(folder, { recursive: true }).filter((name) => /\.js(\.map)?$/.test(name)) : [];

/** Leaves an unchanged file alone, because a proxy may be starting from this build. */
function replaceScripts(dist, files) {
  for (const [path, text] of files) {
    if (existsSync(path) && readFileSync(path, 'utf8') === text) continue;
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text);
  }
  for (const name of scriptsIn(dist)) if (!files.has(join(dist, name))) rmSync(join(dist, name));
}
