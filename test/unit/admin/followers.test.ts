import { describe, expect, it } from 'vitest';
import { diagnose } from '../../../src/admin/diagnosis/diagnose.ts';
import type { FindingCode } from '../../../src/admin/diagnosis/finding.ts';
import type { Observations } from '../../../src/admin/diagnosis/observations.ts';
import { asParagraph } from '../../../src/admin/diagnosis/text.ts';
import { Metrics } from '../../../src/admin/metrics.ts';
import type { ClusterStatus } from '../../../src/admin/status.ts';
import { FENCED } from '../../../src/runtime/command-text.ts';
import { away, follower, FOLLOWING, HEALTHY, node, REFUSES } from './statuses.ts';

const changed =
  (base: ClusterStatus) =>
  (status: Partial<ClusterStatus>, observed: Partial<Observations> = {}): ClusterStatus => ({
    ...base,
    ...status,
    observed: { ...base.observed, ...observed },
  });
const codesOf = (status: ClusterStatus): FindingCode[] => diagnose(status).map(({ code }) => code);
const adviceOf = (status: ClusterStatus): string => diagnose(status).map(asParagraph).join('\n');

const GONE = { reachable: false, ready: false, lagMs: null };

describe("a follower's own diagnosis", () => {
  const facts = changed({ ...FOLLOWING, observed: { ...HEALTHY.observed, maxReplayDelayMs: 300_000 } });
  const LAGS = { notFollowing: ['its lag exceeds follower.max_lag'] };
  const NEW = { notFollowing: ['it is catching up with the cluster'], followers: [follower(4, { lagMs: null })] };
  const CUT_OFF = { leader: null, nodes: [node(1, away), node(2, away), node(3, away)] };
  const blocked = (ageMs: number): Partial<Observations> => ({
    catchUpStall: { index: 8, ageMs, cause: { type: 'lock', holder: { type: 'backend', pid: 7 }, table: 't' } },
  });
  const listed = (...nodes: number[]): Partial<Observations> => ({ peers: [1, 2, 3].map((id) => ({ id, nodes })) });

  it.each<[string, ClusterStatus, FindingCode[]]>([
    ['health', facts({}, listed(1, 2, 3)), []],
    ['another follower that is absent', facts({ followers: [follower(4), follower(5, GONE)] }), []],
    ['a reader within the delay', facts({}, blocked(200_000)), []],
    ['a reader beyond the delay', facts({}, blocked(400_000)), ['catch-up-stalled']],
    ['a lag', facts(LAGS), ['follower-behind', 'use-other-nodes']],
    ['its first catch-up', facts(NEW), ['catching-up', 'use-other-nodes']],
    ['lost history', facts(LAGS, { isHistoryLost: true }), ['retention-exceeded', 'use-other-nodes']],
    ['an absent member', facts({ nodes: [node(1), node(2), node(3, away)] }), ['node-silent']],
    ['no leader', facts(CUT_OFF), ['follower-cut-off', 'node-silent', 'node-silent', 'node-silent']],
    ['a member that its file lacks', facts({}, listed(1, 2, 3, 5)), ['nodes-differ']],
    ['a voter that has left', facts({ voters: [1, 2, 3, 5] }, listed(1, 2, 3)), []],
    ['a role that only its file has', facts({}, listed(1, 2, 3, 4)), ['nodes-differ']],
    ['a fence', facts({ notFollowing: [`no quorum: ${FENCED}`] }), ['fenced']],
  ])('of %s', (_name, status, codes) => expect(codesOf(status)).toEqual(codes));

  it('names the reader that makes it lag', () => {
    expect(adviceOf(facts(LAGS, blocked(100_000)))).toContain('A reader delays the replay');
  });

  it('does not suggest force-quorum, because the members may be running', () => {
    expect(adviceOf(facts(CUT_OFF))).not.toContain('force-quorum');
  });

  it('suggests a copy from its only member', () => {
    const postgres = { ...HEALTHY.postgres, state: 'down' } as const;
    const status = facts({ ...LAGS, nodes: [node(1)], postgres }, { failure: { code: 'went-back', message: 'old' } });
    expect(adviceOf(status)).toContain('pgmm reclone');
  });
});

describe("a member's diagnosis of its followers", () => {
  const facts = changed(HEALTHY);
  const problems = [{ code: 'follower-behind', headline: 'The data of follower 4 may be too old' }];
  const absent = { followers: [follower(4, GONE), follower(5, GONE), follower(6, GONE)] };

  it.each<[string, ClusterStatus, FindingCode[]]>([
    ['health', facts({ followers: [follower(4)] }), []],
    ['a catch-up', facts({ followers: [follower(4, { ready: false })] }), ['peer-joining']],
    ['a reported problem', facts({ followers: [follower(4)] }, { peers: [{ id: 4, problems }] }), ['peer-problem']],
    ['their absence', facts(absent), ['follower-absent', 'follower-absent', 'follower-absent']],
  ])('of %s', (_name, status, codes) => expect(codesOf(status)).toEqual(codes));

  it('only warns of a wrong secret', () => {
    const handshake = { value: 'wrong-secret', ageMs: 0 } as const;
    const status = facts({ followers: [follower(4, GONE)] }, { peers: [{ id: 4, handshake }] });
    expect(diagnose(status)).toMatchObject([{ severity: 'warning', nodes: [4] }]);
    expect(adviceOf(status)).toContain('cluster.secret');
  });

  it('counts none toward a majority', () => {
    const nodes = [node(1), node(2, away), node(3, away)];
    const status = facts({ ...REFUSES, leader: null, nodes, followers: [follower(4), follower(5)] });
    expect(codesOf(status)).toEqual(['majority-lost']);
  });
});

it('gives a member that becomes a follower only the series of a follower', async () => {
  const metrics = new Metrics();
  metrics.setMember(4, false);
  metrics.setFollowers([follower(4), follower(5), follower(6)]);
  metrics.setFollowers([follower(4), follower(5, GONE)]);
  expect((await metrics.render()).match(/^pgmm_(member|follower_\w+)\{.*/gm)).toEqual([
    'pgmm_follower_ready{node="4"} 1',
    'pgmm_follower_ready{node="5"} 0',
    'pgmm_follower_lag_seconds{node="4"} 0.012',
  ]);
});
