import { readFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build, type Format, type Plugin } from 'esbuild';
import type { Mutation } from './mutations.ts';

export const ROOT = fileURLToPath(new URL('../..', import.meta.url));

/** Returns the text of each file that the mutation changes, by its path in the repository. */
export function mutatedFiles({ name, edits }: Mutation): Map<string, string> {
  const files = new Map<string, string>();
  for (const [file, from, to] of edits) {
    const source = files.get(file) ?? readFileSync(join(ROOT, file), 'utf8');
    if (!source.includes(from)) throw new Error(`mutation "${name}" does not apply to ${file}: ${from}`);
    files.set(
      file,
      source.replace(from, () => to),
    );
  }
  return files;
}

const replacing = (files: ReadonlyMap<string, string>): Plugin => ({
  name: 'mutation',
  setup(plugin) {
    plugin.onLoad({ filter: /\.ts$/ }, ({ path }) => {
      const contents = files.get(relative(ROOT, path));
      return contents === undefined ? undefined : { contents, loader: 'ts' };
    });
  },
});

/** Compiles a module and its imports into one script. It runs much faster than through the loader of Vitest. */
export async function compile(file: string, format: Format, mutation?: Mutation): Promise<string> {
  const { outputFiles } = await build({
    absWorkingDir: ROOT,
    entryPoints: [file],
    bundle: true,
    platform: 'node',
    target: 'node26',
    format,
    plugins: mutation === undefined ? [] : [replacing(mutatedFiles(mutation))],
    logLevel: 'error',
    write: false,
  });
  return outputFiles[0].text;
}

/** Compiles a module as `compile` does, and imports it. */
export async function load<Exports>(file: string, mutation?: Mutation): Promise<Exports> {
  const script = await compile(file, 'esm', mutation);
  const url = `data:text/javascript;base64,${Buffer.from(script).toString('base64')}`;
  return (await import(/* @vite-ignore */ url)) as Exports;
}
