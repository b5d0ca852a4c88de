import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { CompactedCommits } from '../../../src/cluster/compacted-commits.ts';
import { LogState } from '../../../src/commit/core/log-state.ts';
import type { LogCommand } from '../../../src/commit/core/types.ts';
import { formatGid } from '../../../src/commit/gid.ts';
import { decodeSnapshot, encodeSnapshot } from '../../../src/commit/log-codec.ts';
import { epoch, logIndex, nodeId } from '../../../src/runtime/ids.ts';

const node = nodeId(1);
const NOW = Date.UTC(2027, 0) * 1024;
const named = (clock: number) => ({ cluster: 'c', node, epoch: epoch(1), sequence: 1, clock });
const commit = (clock: number) => ({ type: 'commit', gid: formatGid(named(clock)) }) as LogCommand;

it('never rules out a compacted commit, whatever the clocks were, also after a restart', async () => {
  const clock = fc.oneof(fc.integer({ min: 0, max: NOW }), fc.integer({ min: NOW - 9, max: NOW }));
  await fc.assert(
    fc.property(fc.array(clock, { minLength: 1, size: 'medium' }), fc.integer({ min: 1, max: 80 }), (clocks, step) => {
      const running = new CompactedCommits(undefined, step);
      const commands = [{ type: 'admit', node } as LogCommand, ...clocks.map(commit)];
      for (const [i, command] of commands.entries()) running.apply({ index: logIndex(i + 1), command });
      const snapshot = { ...new LogState().snapshot(), index: logIndex(commands.length), commitClocks: running.bounds };
      const restarted = new CompactedCommits(decodeSnapshot(encodeSnapshot(snapshot)), step);
      for (const commits of [running, restarted])
        expect(clocks.filter((one, i) => commits.excludes(named(one), logIndex(i + 3)))).toEqual([]);
      expect(restarted.excludes(named(NOW + 1), logIndex(commands.length + 1))).toBe(true);
    }),
  );
});

it('rules out nothing after the snapshot of an earlier proxy', () => {
  const commits = new CompactedCommits({ ...new LogState().snapshot(), index: logIndex(9) }, 1);
  commits.apply({ index: logIndex(10), command: commit(1) });
  expect(commits.excludes(named(NOW), logIndex(11))).toBe(false);
});
