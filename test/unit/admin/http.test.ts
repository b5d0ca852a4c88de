import { nodeId, type Gid } from '../../../src/runtime/ids.ts';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { createHash } from 'node:crypto';
import { EventLog } from '../../../src/admin/events.ts';
import { AdminServer } from '../../../src/admin/http.ts';
import { Metrics } from '../../../src/admin/metrics.ts';
import type { ClusterStatus, Lag, StatusAnswer } from '../../../src/admin/status.ts';
import { HEALTHY } from './statuses.ts';

const STATUS: ClusterStatus = {
  ...HEALTHY,
  nodes: [{ id: 1, state: 'member', epoch: 1, reachable: true, committed: 9, lag: 0, client: '10.0.0.1:6432' }],
  inDoubt: [
    {
      gid: 'pgmm:dev:1:1:1:1' as Gid,
      origin: nodeId(1),
      database: 'postgres',
      state: 'voting',
      ageMs: 12,
      waitsFor: ['vote of node 2'],
    },
  ],
  postgres: { state: 'up', version: '15.18', address: '/var/run/postgresql:5432' },
};

describe('the admin server', () => {
  const metrics = new Metrics();
  let status: ClusterStatus;
  const readiness = () => ({ node: status.node, writable: status.writable, reasons: status.reasons });
  const events = new EventLog(1);
  let lag: Lag;
  let server: AdminServer;
  let base: string;

  beforeEach(async () => {
    status = STATUS;
    lag = { node: 1, lag: 0, reason: null };
    server = new AdminServer({
      host: '127.0.0.1',
      port: 0,
      metrics,
      events,
      source: { status: () => status, readiness, lag: () => lag },
    });
    await server.start();
    base = `http://127.0.0.1:${server.address().port}`;
  });
  afterEach(() => server.stop());

  it('is ready while writes are accepted, and otherwise reports the reason', async () => {
    expect((await fetch(`${base}/readyz`)).status).toBe(200);
    status = { ...STATUS, writable: false, reasons: ['No majority: nodes 2 and 3 are not reachable.'] };
    const response = await fetch(`${base}/readyz?verbose`);
    expect(response.status).toBe(503);
    expect(await response.json()).toEqual({ ready: false, node: 1, reasons: status.reasons });
    expect((await fetch(`${base}/healthz`)).status).toBe(200);
  });

  it('serves the status as JSON and as a page without external resources', async () => {
    events.leader(1);
    metrics.transactions.aborted.inc(2);
    const answer = (await (await fetch(`${base}/status`)).json()) as StatusAnswer;
    expect(answer).toMatchObject(STATUS);
    expect(answer.events).toMatchObject([{ kind: 'leader', node: 1 }]);
    expect(answer.totals.transactions.aborted).toBe(2);
    expect(answer.advice).toEqual([]);
    const page = await fetch(base);
    expect(page.headers.get('content-type')).toBe('text/html; charset=utf-8');
    const text = await page.text();
    expect(text).not.toMatch(/https?:|src=/);
    const policy = page.headers.get('content-security-policy');
    for (const tag of ['style', 'script']) {
      const inside = text.split(new RegExp(`<${tag}[^>]*>`))[1].split(`</${tag}>`)[0];
      expect(policy).toContain(`${tag}-src 'sha256-${createHash('sha256').update(inside).digest('base64')}'`);
    }
  });

  it('reports whether the lag is within a limit', async () => {
    lag = { node: 1, lag: 7, reason: null };
    expect((await fetch(`${base}/lag?max=7`)).status).toBe(200);
    const behind = await fetch(`${base}/lag?max=6`);
    expect(behind.status).toBe(503);
    expect(await behind.json()).toEqual({ node: 1, lag: 7, max: 6, reason: null });
    lag = { node: 1, lag: null, reason: 'PostgreSQL is down' };
    expect((await fetch(`${base}/lag?max=1000000`)).status).toBe(503);
  });

  it.each(['', '?max=', '?max=-1', '?max=1.5', '?max=1e3', '?max=all', '?max=1&max=2', '?min=1'])(
    'refuses /lag%s with the reason',
    async (query) => {
      const response = await fetch(`${base}/lag${query}`);
      expect(response.status).toBe(400);
      expect(await response.text()).toContain('whole number');
    },
  );

  it('leaves long lists out of a brief status', async () => {
    const [one] = STATUS.inDoubt;
    const undecided = Array.from({ length: 30 }, (_, ageMs) => ({ ...one, ageMs }));
    const decided = Array.from({ length: 1000 }, () => ({ ...one, state: 'decided' as const, ageMs: 99 }));
    status = { ...STATUS, inDoubt: [...decided, ...undecided] };
    const brief = (await (await fetch(`${base}/status?brief`)).json()) as StatusAnswer;
    expect(brief.inDoubt.map(({ ageMs }) => ageMs)).toEqual(Array.from({ length: 20 }, (_, i) => 29 - i));
    expect(brief.inDoubtCounts).toEqual({ undecided: 30, decided: 1000 });
    const full = (await (await fetch(`${base}/status`)).json()) as StatusAnswer;
    expect(full.inDoubt).toEqual(status.inDoubt);
  });

  it('serves metrics', async () => {
    metrics.transactions.committed.inc();
    const response = await fetch(`${base}/metrics`);
    expect(await response.text()).toContain('pgmm_transactions_total{outcome="committed"} 1');
  });

  it('refuses other requests', async () => {
    expect((await fetch(`${base}/nowhere`)).status).toBe(404);
    expect((await fetch(`${base}/status`, { method: 'POST' })).status).toBe(405);
    expect((await fetch(`${base}/status`, { method: 'HEAD' })).status).toBe(200);
  });

  it('survives a source that fails', async () => {
    const broken = new AdminServer({
      host: '127.0.0.1',
      port: 0,
      metrics,
      events,
      source: {
        status: () => {
          throw new Error('not yet');
        },
        readiness,
        lag: () => lag,
      },
    });
    await broken.start();
    const at = `http://127.0.0.1:${broken.address().port}`;
    expect((await fetch(`${at}/status`)).status).toBe(500);
    // /readyz is polled often, so it must not build the full status with all transactions in progress.
    expect((await fetch(`${at}/readyz`)).status).toBe(200);
    await broken.stop();
  });
});
