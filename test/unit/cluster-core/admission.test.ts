import { beforeEach, describe, expect, it } from 'vitest';
import { Admission } from '../../../src/cluster/core/admission.ts';

const VOTE_TIMEOUT = 10_000;
const RESEND = 500;

describe("a node's request for admission", () => {
  let admission: Admission;

  beforeEach(() => {
    admission = new Admission({ voteTimeout: VOTE_TIMEOUT, resendAfter: RESEND });
  });

  it('is repeated at intervals, and at once after a change of leader', () => {
    expect(admission.tryRequest(0, 0)).toBe(true);
    expect(admission.tryRequest(499, 0)).toBe(false);
    expect(admission.tryRequest(500, 0)).toBe(true);
    admission.leaderChanged();
    expect(admission.tryRequest(501, 0)).toBe(true);
  });

  it('is not sent while the node is far behind, or its catch-up has stalled', () => {
    admission.progressed(900, 0, 10);
    admission.fetched(1000);
    admission.progressed(1000, 10, 28);
    expect(admission.tryRequest(1000, 33)).toBe(false);
    expect(admission.tryRequest(1000, 18)).toBe(true);
    expect(admission.tryRequest(3001, 18)).toBe(false);
    expect(admission.tryRequest(3001, 0)).toBe(true);
  });

  it('is not sent by a lagging node that has committed only what it had prepared', () => {
    admission.progressed(0, 0, 1);
    admission.progressed(10, 1, 2);
    expect(admission.tryRequest(10, 1)).toBe(false);
  });

  it('is not sent while the node stays a second behind, which its status reports', () => {
    const states = Array.from({ length: 8 }, (_, second) => {
      admission.fetched(second * 1000);
      admission.progressed(second * 1000, second, second + 1);
      return [admission.tryRequest(second * 1000, 1), admission.isTooSlow];
    });
    expect(states).toEqual([...Array<boolean[]>(7).fill([false, false]), [false, true]]);
    admission.progressed(7100, 8, 9);
    expect([admission.tryRequest(7100, 1), admission.isTooSlow]).toEqual([true, false]);
  });

  it('is not sent by a lagging node before its first commit', () => {
    expect(admission.tryRequest(0, 1)).toBe(false);
  });

  it('is delayed longer after each exclusion for missing votes', () => {
    const waits: number[] = [];
    let now = 0;
    for (let i = 0; i < 12; i++) {
      admission.admitted(now);
      now += VOTE_TIMEOUT;
      admission.excluded(now, true);
      waits.push(admission.backoff(now) / 1000);
      if (admission.backoff(now) > 0) expect(admission.tryRequest(now + admission.backoff(now) - 1, 0)).toBe(false);
      now += admission.backoff(now);
      expect(admission.tryRequest(now, 0)).toBe(true);
    }
    expect(waits).toEqual([0, 10, 20, 40, 80, 160, 320, 600, 600, 600, 600, 600]);
    admission.admitted(now);
    now += 20 * VOTE_TIMEOUT;
    admission.excluded(now, true);
    expect(admission.backoff(now)).toBe(0);
  });

  it('is not delayed after an exclusion for missing heartbeats', () => {
    for (let i = 0; i < 5; i++) admission.excluded(i, false);
    expect(admission.tryRequest(10, 0)).toBe(true);
  });
});
