import { describe, expect, it } from 'vitest';
import { PeerLogs } from '../../../src/cluster/identity/peer-logs.ts';
import { logIndex, nodeId } from '../../../src/runtime/ids.ts';

const three = nodeId(3);
const shown = (name: string, last: number) => ({ name, last: logIndex(last) });

function remembering(): PeerLogs {
  const logs = new PeerLogs();
  logs.onHandshake(three, shown('a', 100));
  logs.onHeartbeat(three, logIndex(120), true);
  return logs;
}

describe("what a node remembers of its peers' decision logs", () => {
  it('accepts any log of an unknown peer', () => {
    expect(new PeerLogs().checkerFor(three)(shown('a', 0))).toBeUndefined();
  });

  it('refuses a log that was rolled back and has grown again', () => {
    const started = (...starts: [string, number][]) => ({ ...shown('a', 500), starts });
    const logs = new PeerLogs();
    logs.onHandshake(three, started(['p', 0], ['q', 100]));
    logs.onHeartbeat(three, logIndex(120), true);
    const check = new PeerLogs(logs.records).checkerFor(three);
    expect(check(started(['p', 0], ['q', 100]))).toBeUndefined();
    expect(check(started(['q', 100], ['r', 120], ['s', 300]))).toBeUndefined();
    expect(check(started(['x', 0]))).toBeUndefined();
    expect(check(shown('a', 500))).toBeUndefined();
    // The copy is from before start q, or from during it.
    expect(check(started(['p', 0], ['r', 100], ['s', 300]))).toMatchObject({ had: 501 });
    expect(check(started(['p', 0], ['q', 100], ['r', 119]))).toMatchObject({ had: 501 });
  });

  it('refuses a log that ends before what its node knew to be decided', () => {
    const logs = remembering();
    expect(logs.checkerFor(three)(shown('a', 120))).toBeUndefined();
    expect(logs.checkerFor(three)(shown('a', 119))).toMatchObject({ had: 120 });
  });

  it('does not rely on reported entries that may not have been decided', () => {
    const logs = new PeerLogs();
    logs.onHandshake(three, shown('a', 500));
    logs.onHeartbeat(three, logIndex(400), true);
    expect(logs.checkerFor(three)(shown('a', 400))).toBeUndefined();
  });

  it('ignores progress of a log that was reported after the handshake began', () => {
    const logs = remembering();
    const checkLog = logs.checkerFor(three);
    logs.onHeartbeat(three, logIndex(500), true);
    expect(checkLog(shown('a', 130))).toBeUndefined();
    expect(checkLog(shown('a', 119))).toMatchObject({ had: 120 });
  });

  it('accepts a new log in place of a lost one, and then refuses the old one', () => {
    const logs = remembering();
    expect(logs.checkerFor(three)(shown('b', 0))).toBeUndefined();
    logs.onHandshake(three, shown('b', 0));
    logs.onHeartbeat(three, logIndex(0), true);
    expect(logs.checkerFor(three)(shown('b', 1))).toBeUndefined();
    // The reported index `had` lies beyond the end of the old log, so that the peer's own check also finds that log
    // incomplete.
    expect(logs.checkerFor(three)(shown('a', 119))).toMatchObject({ had: 120 });
    logs.onHeartbeat(three, logIndex(300), true);
    expect(logs.checkerFor(three)(shown('a', 119))).toMatchObject({ had: 300 });
    expect(logs.checkerFor(three)(shown('b', 299))).toMatchObject({ had: 300 });
  });

  it('keeps checking against the old log while the new one has no voting right', () => {
    const logs = remembering();
    logs.onHandshake(three, shown('b', 0));
    logs.onHeartbeat(three, logIndex(500), false);
    expect(logs.checkerFor(three)(shown('a', 120))).toBeUndefined();
    expect(logs.checkerFor(three)(shown('a', 119))).toMatchObject({ had: 120 });
  });

  it('continues from the persisted state', () => {
    const notes: unknown = JSON.parse(JSON.stringify(remembering().records));
    expect(new PeerLogs(notes as PeerLogs['records']).checkerFor(three)(shown('a', 7))).toMatchObject({ had: 120 });
  });

  it('returns the same state until it changes', () => {
    const logs = remembering();
    const { records } = logs;
    logs.onHandshake(three, shown('a', 130));
    logs.onHeartbeat(three, logIndex(110), true);
    expect(logs.records).toBe(records);
    logs.onHeartbeat(three, logIndex(121), true);
    expect(logs.records).not.toBe(records);
  });
});
