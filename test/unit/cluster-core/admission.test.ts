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
    admission.committed(1000);
    expect(admission.tryRequest(1000, 33)).toBe(false);
    expect(admission.tryRequest(1000, 18)).toBe(true);
    expect(admission.tryRequest(3001, 18)).toBe(false);
    expect(admission.tryRequest(3001, 0)).toBe(true);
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
