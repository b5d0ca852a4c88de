import { readFileSync } from 'node:fs';
import { describe, expect, it, vi } from 'vitest';
import { CommitReporter } from '../../src/admin/commit-reporter.ts';
import type { CommitTimeline } from '../../src/cluster/clients/commit-timeline.ts';
import type { CoordinatorOutcome } from '../../src/commit/core/coordinator.ts';
import * as reports from '../../src/commit/core/reports.ts';
import type { GidParts } from '../../src/commit/gid.ts';
import type { Config } from '../../src/config/schema.ts';
import { logIndex, nodeId, type Gid } from '../../src/runtime/ids.ts';
import { createLogger } from '../../src/runtime/log.ts';
import { TestCollector } from '../support/collector.ts';

const library = vi.hoisted(() => ({ isLoaded: false }));
vi.mock('@opentelemetry/sdk-trace', (original) => {
  library.isLoaded = true;
  return original();
});

const [one, two, three, leader] = [1, 2, 3, 4].map(nodeId);
const gid = 'a-name' as Gid;
const COMMITTED = { type: 'committed', index: logIndex(1) } as const;
const TIMED_OUT = { type: 'aborted', error: reports.noMajority(gid) } as const;
const LOST = { type: 'aborted', error: reports.lostConflict(gid, { node: three } as GidParts, 't') } as const;
const UNKNOWN = { type: 'unknown', error: reports.unknown(gid) } as const;

const begun: CommitTimeline = {
  gid,
  database: 'app',
  everywhere: false,
  members: [one, two, three],
  votes: [],
  begun: 0,
};
const asked = { ...begun, prepared: 2, decoded: 1 };
const voted = (at: number): CommitTimeline => ({
  ...asked,
  votes: [
    { node: three, at: 3 },
    { node: two, at },
  ],
});
const decided = { ...voted(4), proposed: 4, decided: 5 };

function create(telemetry: Config['telemetry'] = { sampleEvery: 1 }): { reporter: CommitReporter; lines: unknown[] } {
  const lines: unknown[] = [];
  const reporter = new CommitReporter({
    config: {
      node: one,
      cluster: { name: 'dev', secret: '' },
      log: { level: 'info', format: 'json', slowCommit: 1000 },
      telemetry,
    },
    log: createLogger('info', one, 'json', { write: (line) => lines.push(JSON.parse(line)) }),
    readAuthorization: (file) => readFileSync(file, 'utf8'),
    leader: () => leader,
    nameOf: (name: string) => name,
    winnerOf: reports.winnerOf,
  });
  return { reporter, lines };
}

describe('the report of a commit', () => {
  it.each<[string, CommitTimeline, CoordinatorOutcome, string, number[]]>([
    ['a late vote', { ...voted(1990), proposed: 1990, decided: 1995 }, COMMITTED, 'vote', [2]],
    ['a wait for a leader', { ...voted(4), proposed: 1990, decided: 1995 }, COMMITTED, 'precommit', [4]],
    ['a slow local commit', decided, COMMITTED, 'commit', [1]],
    ['remote_apply', { ...decided, everywhere: true }, COMMITTED, 'commit', [1, 2, 3]],
    ['a node alone', { ...begun, members: [one], prepared: 1, proposed: 1, decided: 2 }, COMMITTED, 'commit', [1]],
    ['a failed PREPARE', { ...begun, prepared: 1, refusedBy: one }, TIMED_OUT, 'prepare', [1]],
    ['a stuck decoder', { ...begun, prepared: 1 }, TIMED_OUT, 'decode', [1]],
    ['votes that never came', asked, TIMED_OUT, 'vote', [2, 3]],
    ['a conflict that another node noticed', { ...asked, refusedBy: two }, LOST, 'vote', [3]],
    ['no decision', { ...voted(4), proposed: 4 }, UNKNOWN, 'precommit', [4]],
  ])('names phase and node for %s', (_what, course, outcome, phase, nodes) => {
    const { reporter, lines } = create();
    reporter.ended(course, outcome, 2000);
    expect(lines).toMatchObject([{ phase, nodes, ms: 2000 }]);
  });

  it('is left out for quick commits, and comes once a second for each kind', () => {
    const { reporter, lines } = create();
    reporter.ended(decided, COMMITTED, 999);
    for (const at of [10, 20, 30]) reporter.ended(asked, LOST, at);
    reporter.ended(asked, TIMED_OUT, 40);
    reporter.ended(asked, LOST, 1010);
    expect(lines).toMatchObject([{ sqlstate: '40001' }, { sqlstate: '57P03' }, { sqlstate: '40001', skipped: 2 }]);
  });

  it('loads OpenTelemetry only with an endpoint, samples, and sends the rest when it stops', async () => {
    await create().reporter.start();
    expect(library.isLoaded).toBe(false);
    const collector = new TestCollector();
    const { reporter } = create({ endpoint: await collector.start(), sampleEvery: 10 });
    await reporter.start();
    expect(library.isLoaded).toBe(true);
    for (let n = 0; n < 25; n++) reporter.ended(decided, COMMITTED, 10);
    reporter.ended(asked, LOST, 10);
    await reporter.stop();
    collector.stop();
    const roots = collector.spans.filter(({ name }) => name === 'COMMIT');
    expect(roots.map(({ status }) => status.code ?? 0)).toEqual([0, 0, 0, 2]);
  });
});
