import { withReader } from './node-reader.ts';
import type { Difference } from './report.ts';
import type { Target, Targets } from './targets.ts';

/** Replaces a default list of databases with the setting of a proxy. `findRoute` reports the proxies that fail. */
export async function withConfiguredDatabases(all: Targets): Promise<Targets> {
  if (all.hasDefaultDatabases !== true) return all;
  const answers = await Promise.allSettled(
    all.targets.map(async ({ proxy }) => {
      const service = await proxy?.();
      try {
        return (await service?.call('setting', null)) as string[] | null | undefined;
      } finally {
        await service?.close();
      }
    }),
  );
  const databases = new Set(answers.flatMap((one) => (one.status === 'fulfilled' ? (one.value ?? []) : [])));
  return databases.size === 0 ? all : { ...all, databases: [...databases], hasDefaultDatabases: false };
}

/** Returns the replicated databases that exist on all nodes. Reports a difference if any node lacks a database. */
export async function compareDatabases({
  targets,
  databases,
  isCluster,
}: Targets): Promise<{ readonly common: readonly string[]; readonly differences: readonly Difference[] }> {
  if (!isCluster) return { common: databases, differences: [] };
  const lists = await Promise.all(targets.map((target) => listDatabases(target, databases)));
  const common = lists[0].filter((name) => lists.every((list) => list.includes(name)));
  if (lists.every(({ length }) => length === common.length)) return { common, differences: [] };
  const nodes = Object.fromEntries(targets.map(({ name }, i) => [name, lists[i].toSorted().join(', ')]));
  return { common, differences: [{ kind: 'schema', object: 'databases', nodes }] };
}

/** Returns the names of a node's replicated databases. `databases` is the setting of that name. */
export function listDatabases(target: Target, databases: readonly string[]): Promise<string[]> {
  return withReader(target, databases[0], ({ ask }) => ask('databases', [...databases]));
}
