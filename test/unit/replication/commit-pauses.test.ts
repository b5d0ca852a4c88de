import { expect, it } from 'vitest';
import { setImmediate } from 'node:timers/promises';
import { Committer } from '../../../src/commit/committer.ts';
import { CommitPauses } from '../../../src/replication/commit/commit-pauses.ts';
import { logIndex, type Gid } from '../../../src/runtime/ids.ts';

function create(lanes: number) {
  let last = logIndex(0);
  const committer = new Committer({
    connection: () => ({
      commit: async (entries, done) => {
        await setImmediate();
        for (const { index } of entries) done(index);
      },
    }),
    committed: (index) => (last = index),
    memberCommitted: () => undefined,
    failed: ({ message }) => expect.fail(message),
  });
  committer.reset(lanes);
  const committed = () => last;
  const pauses = new CommitPauses({ committer, committed, generation: () => 1, positions: () => Promise.resolve([]) });
  const submit = async (...indexes: number[]): Promise<void> => {
    await setImmediate();
    for (const index of indexes.map(logIndex)) {
      const gid = `g${index}` as Gid;
      pauses.beforeCommit(index);
      committer.commit({ index, gid, database: 'app', time: 0, dependsOn: last, notify: false, names: [gid] });
    }
  };
  return { pauses, submit, committed };
}

it.each([1, 4])('pauses in the middle of a batch, with %i lanes', async (lanes) => {
  const { pauses, submit, committed } = create(lanes);
  const seen = pauses.runAt({ after: 3, timeout: 60_000 }, 60_000, (index) => Promise.resolve(index));
  await submit(1, 2, 4, 5);
  expect(await seen).toBe(2);
  await expect.poll(committed).toBe(5);
});

it('pauses after the timeout if the log does not reach the point', async () => {
  expect(await create(1).pauses.runAt({ after: 3, timeout: 1 }, 60_000, (index) => Promise.resolve(index))).toBe(0);
});

it('resumes commits if the read hangs', async () => {
  const { pauses, submit, committed } = create(1);
  const seen = pauses.runAt({ after: 1, timeout: 60_000 }, 10, () => new Promise(() => undefined));
  await submit(1, 2);
  await expect(seen).rejects.toThrow('could not pause commits');
  await expect.poll(committed).toBe(2);
});
