import { describe, expect, it } from 'vitest';
import { EventLog } from '../../../src/admin/events.ts';

describe('the event log', () => {
  const kinds = (log: EventLog) => log.list.map(({ kind, node }) => `${kind} ${node}`);

  it('keeps the last fifty, newest first', () => {
    const log = new EventLog(1);
    for (let time = 1; time <= 60; time++) log.membership({ type: 'exclude', node: time, time, reason: 'silent' });
    expect(log.list).toHaveLength(50);
    expect(log.list[0]).toEqual({ at: '1970-01-01T00:00:00.060Z', kind: 'excluded', node: 60, reason: 'silent' });
    expect(log.list[49].node).toBe(11);
  });

  it('orders events read from the decision log at startup before later events', () => {
    const log = new EventLog(1, () => 1000);
    log.leader(3);
    log.membership({ type: 'admit', node: 2, time: 10 });
    log.membership({ type: 'exclude', node: 2, time: 20, reason: 'silent' });
    expect(kinds(log)).toEqual(['leader 3', 'excluded 2', 'admitted 2']);
  });

  it('records a leader once', () => {
    const log = new EventLog(1);
    for (const leader of [null, 2, 2, null, 3]) log.leader(leader);
    expect(kinds(log)).toEqual(['leader 3', 'no-leader null', 'leader 2']);
  });

  it('records when writes are refused and accepted again, but no countdown', () => {
    const log = new EventLog(1);
    log.writable([]);
    expect(log.list).toEqual([]);
    for (const seconds of [3, 2, 1]) log.writable([`let in again in ${seconds} s`]);
    log.writable([]);
    log.writable([]);
    expect(kinds(log)).toEqual(['writable 1', 'unwritable 1']);
    expect(log.list[1].reason).toBe('let in again in 3 s');
  });
});
