import { setImmediate as settle } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import type { ApplySession } from '../../../../../src/replication/apply/apply-session.ts';
import { StandInSessions } from '../../../../../src/replication/apply/locks/stand-in-sessions.ts';

const session = (pid: number) => ({ pid, isClosed: false, end: () => undefined }) as unknown as ApplySession;

/** Four stand-ins ask for a session, and two sessions may start together. */
async function burst() {
  const starts: { resolve: (session: ApplySession) => void; reject: (error: Error) => void }[] = [];
  const connect = () => new Promise<ApplySession>((resolve, reject) => starts.push({ resolve, reject }));
  const sessions = new StandInSessions(connect, () => Promise.resolve(100), 2);
  const taken = Promise.all([1, 2, 3, 4].map(() => sessions.take().then(({ pid }) => pid, String)));
  await settle();
  expect(starts).toHaveLength(2);
  return { starts, sessions, taken };
}

describe('a burst of stand-ins', () => {
  it('starts the next session when one has started or failed', async () => {
    const { starts, taken } = await burst();
    starts[0].reject(new Error('refused'));
    await settle();
    expect(starts).toHaveLength(3);
    starts[1].resolve(session(1));
    await settle();
    for (const at of [2, 3]) starts[at].resolve(session(at));
    expect(await taken).toEqual(['Error: refused', 1, 2, 3]);
  });

  it('uses the sessions that have become spare meanwhile', async () => {
    const { starts, sessions, taken } = await burst();
    for (const pid of [8, 9]) sessions.keep(session(pid));
    for (const at of [0, 1]) starts[at].resolve(session(at));
    expect(await taken).toEqual([0, 1, 8, 9]);
    expect(starts).toHaveLength(2);
  });
});
