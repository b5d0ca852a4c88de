import { afterEach, expect, test, vi } from 'vitest';
import type { StatusAnswer } from '../../src/admin/status.ts';
import { refuseToBreakQuorum } from '../../src/cli/quorum.ts';
import { tryAskOwnStatus } from '../../src/cli/status/ask.ts';
import type { Config } from '../../src/config/schema.ts';

vi.mock('../../src/cli/status/ask.ts');
vi.mock('../../src/runtime/directory-lock.ts', () => ({ lockHolder: () => 1 }));
afterEach(() => vi.restoreAllMocks());

const config = { node: 3, nodes: [{ id: 1 }, { id: 2 }, { id: 3 }], followers: [] } as unknown as Config;

/** Returns node 3's view of the cluster, with the given maintenance state for node 2. */
function status(maintenance: string | null): StatusAnswer {
  const nodes = [1, 2, 3].map((id) => ({
    id,
    state: 'member',
    reachable: true,
    report: { maintenance: id === 2 ? maintenance : null },
  }));
  return { node: 3, leader: 1, nodes, witnesses: [], referee: null, voicelessPeers: [] } as unknown as StatusAnswer;
}

test("a node may stop when the end of a peer's maintenance is reported late", async () => {
  vi.mocked(tryAskOwnStatus).mockResolvedValueOnce(status('2026-01-01')).mockResolvedValue(status(null));
  await expect(refuseToBreakQuorum(config, {})).resolves.toBeUndefined();
});

test('a node may not stop while a peer remains in maintenance', async () => {
  vi.mocked(tryAskOwnStatus).mockResolvedValue(status('2026-01-01'));
  vi.spyOn(performance, 'now').mockReturnValueOnce(0).mockReturnValue(60_000);
  await expect(refuseToBreakQuorum(config, {})).rejects.toThrow('bring node 2 back first');
});
