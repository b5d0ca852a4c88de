import { expect, it } from 'vitest';
import { LogState } from '../../../src/commit/core/log-state.ts';
import { OLDEST_VERSION } from '../../../src/commit/core/protocol-version.ts';
import type { LogCommand } from '../../../src/commit/core/types.ts';
import { decodeCommand, decodeSnapshot, encodeCommand, encodeSnapshot } from '../../../src/commit/log-codec.ts';
import { logIndex, nodeId, type Epoch, type Gid, type NodeId } from '../../../src/runtime/ids.ts';

const [one, two] = [nodeId(1), nodeId(2)];
const gid = 'pgmm:c:1:1:1:1' as Gid;
const PARK = { type: 'park', gid, database: 'd', time: 5, name: 'x', owner: 'o', isSerializable: true } as const;
const COMMIT = { type: 'commit', database: 'd', time: 6, dependsOn: logIndex(0), notify: false } as const;
const COMMIT_PREPARED = { ...COMMIT, gid, finishedBy: two };
const EXCLUDE_ONE = { type: 'exclude', node: one, epoch: 1 as Epoch, reason: '', time: 0 } as const;
/** An ordinary commit from node 2, valid once entry 4 has admitted that node. */
const WRITE = { ...COMMIT, gid: 'pgmm:c:2:4:1:1' as Gid };

const admit = (node: NodeId, lost?: Gid[]): LogCommand => ({
  type: 'admit',
  node,
  previous: 0 as Epoch,
  time: 0,
  lost,
});

/**
 * Returns a log in which entry 3 is a client-prepared transaction of node 1, the only member. The commands `later`
 * follow.
 */
function clientPreparedAnd(...later: LogCommand[]): LogState {
  const state = new LogState();
  for (const command of [admit(one), { type: 'upgrade', version: OLDEST_VERSION } as const, PARK, ...later])
    state.apply(logIndex(state.index + 1), decodeCommand(encodeCommand(command)));
  return state;
}

const verdict = (state: LogState, command: LogCommand, asOf: number = state.index): string | undefined =>
  state.check(command, state.members, logIndex(asOf), 1)?.type;

it('accepts a PARK entry before the first UPGRADE entry, unlike an entry of the present version', () => {
  const state = new LogState();
  state.apply(logIndex(1), admit(one));
  expect([verdict(state, PARK), verdict(state, { type: 'voters', voters: [one] })]).toEqual([undefined, 'too-early']);
});

it('recognizes a late duplicate of a PARK entry, also after its ROLLBACK', () => {
  expect(verdict(clientPreparedAnd(), PARK, 2)).toBe('already-committed');
  expect(verdict(clientPreparedAnd({ type: 'rollback', gid, finishedBy: one }), PARK, 2)).toBe('already-committed');
});

it('admits no node that has the transaction prepared but has not read its PARK entry', () => {
  expect(verdict(clientPreparedAnd(), admit(one), 2)).toBe('behind');
  expect(verdict(clientPreparedAnd(), admit(two), 2)).toBeUndefined();
});

it('commits nothing while the nodes that prepared it are absent, and all others once they have lost it', () => {
  const away = clientPreparedAnd(admit(two), EXCLUDE_ONE);
  expect([verdict(away, WRITE), verdict(away, COMMIT_PREPARED)]).toEqual(['holders-away', 'holders-away']);
  const lost = clientPreparedAnd(admit(two), admit(one, [gid]));
  expect([verdict(lost, WRITE), verdict(lost, COMMIT_PREPARED)]).toEqual([undefined, 'holders-away']);
});

it('remembers in a snapshot which nodes must still fetch the transaction', () => {
  const state = LogState.restore(
    decodeSnapshot(encodeSnapshot(clientPreparedAnd(admit(two), COMMIT_PREPARED).snapshot())),
  );
  expect(verdict(state, { ...WRITE, committed: logIndex(4) })).toBe('origin-lacks');
  expect(verdict(state, { ...WRITE, committed: logIndex(5) })).toBeUndefined();
});

it("refuses another node's SERIALIZABLE transactions that overlap it", () => {
  const inTerm = (term: number): LogCommand => ({ ...WRITE, serializable: logIndex(term), committed: logIndex(6) });
  expect(verdict(clientPreparedAnd(admit(two), admit(one)), inTerm(4))).toBe('not-home');
  const ended = clientPreparedAnd(admit(two), admit(one), COMMIT_PREPARED);
  expect([verdict(ended, inTerm(4)), verdict(ended, inTerm(6))]).toEqual(['not-home', undefined]);
});
