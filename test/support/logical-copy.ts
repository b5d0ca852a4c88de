import { CopyLoader } from '../../src/features/reclone/logical-copy/loader.ts';
import { LogicalCopy } from '../../src/features/reclone/logical-copy/logical-copy.ts';
import type { TargetServer } from '../../src/features/reclone/logical-copy/target-server.ts';
import { logIndex, nodeId } from '../../src/runtime/ids.ts';
import { installedBin, type TestPostgres } from './postgres.ts';

const addressOf = ({ host, port }: TestPostgres): TargetServer['server'] => ({ host, port, user: 'postgres' });

/** Loads a logical copy of a database up to its last row. The donor must run the machine's PostgreSQL 15. */
export async function loadCopy(
  donor: TestPostgres,
  target: TestPostgres,
  database: string,
  settings: Partial<TargetServer> = {},
): Promise<CopyLoader> {
  const databases = [database];
  const copy = await LogicalCopy.begin({
    server: addressOf(donor),
    databases,
    keys: databases,
    former: [],
    node: nodeId(1),
    rate: Infinity,
    environment: () => Promise.resolve({ PGHOST: donor.host, PGPORT: String(donor.port), PGUSER: 'postgres' }),
    toolsDirectory: installedBin,
    forMajor: target.major,
    pauseCommits: async (_, read) => ({ index: logIndex(1), found: await read() }),
  });
  const receiver = { databases, maintenance: 'postgres', node: nodeId(2), cluster: 'c', stride: 16 };
  const loader = new CopyLoader({ server: addressOf(target), ...receiver, ...settings });
  for (let end = false; !end;) {
    const piece = await copy.take(1024 * 1024);
    await loader.push(piece.bytes);
    end = piece.end;
  }
  return loader;
}
