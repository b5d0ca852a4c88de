import { expect, it } from 'vitest';
import { Proposals } from '../../../src/cluster/core/proposals.ts';
import type { NodeSettings } from '../../../src/cluster/core/types.ts';
import { LogState } from '../../../src/commit/core/log-state.ts';
import { OLDEST_VERSION, PROTOCOL_VERSION } from '../../../src/commit/core/protocol-version.ts';
import { epoch, logIndex, nodeId } from '../../../src/runtime/ids.ts';
import { HEARTBEAT } from '../../support/heartbeat.ts';

const voters = [1, 2, 3].map(nodeId);

/** Three nodes with these protocol versions and a new log. Node 1 is the leader. */
function newCluster(...versions: number[]) {
  const log = new LogState();
  const appended: string[] = [];
  const all: Proposals[] = voters.map(
    (self, n) =>
      new Proposals(
        { self, voters, minimumMembers: 2, version: versions[n] } as Partial<NodeSettings> as NodeSettings,
        {
          logState: () => log,
          readUpTo: () => logIndex(0),
          now: () => 0,
          wall: () => 0,
          mayAdmit: () => true,
          rejected: () => expect.unreachable(),
          emit: (effect) => {
            if (effect.type === 'send' && effect.message.t === 'propose') all[0].onProposal(self, effect.message);
            if (effect.type !== 'append' || effect.command === undefined) return;
            const { index, command } = effect;
            log.apply(index, command);
            appended.push(command.type === 'upgrade' ? `upgrade ${command.version}` : command.type);
          },
        },
      ),
  );
  for (const one of all) one.onLeadership({ type: 'leadership', leader: voters[0], term: 1, ready: true });
  const askForAdmission = (n: number): void =>
    all[n].requestAdmission({ type: 'admit', node: voters[n], previous: epoch(0), time: 0 }, true);
  return { all, log, appended, askForAdmission };
}

it('a new cluster is upgraded before its last node is admitted, although the leader has had no heartbeat', () => {
  const { log, appended, askForAdmission } = newCluster(PROTOCOL_VERSION, PROTOCOL_VERSION, PROTOCOL_VERSION);
  expect(log.version).toBe(OLDEST_VERSION);
  for (const n of [0, 1, 2]) askForAdmission(n);
  expect(appended).toEqual(['admit', 'admit', `upgrade ${PROTOCOL_VERSION}`, 'admit']);
});

it('a new log records the oldest version before a node of that version is admitted, although a voter is absent', () => {
  const { appended, askForAdmission } = newCluster(PROTOCOL_VERSION, OLDEST_VERSION, PROTOCOL_VERSION);
  for (const n of [0, 1]) askForAdmission(n);
  expect(appended).toEqual(['admit', `upgrade ${OLDEST_VERSION}`, 'admit']);
});

it('a node asks a leader of the oldest version for admission only when the log records that version', () => {
  const { all, appended, askForAdmission } = newCluster(OLDEST_VERSION, PROTOCOL_VERSION, PROTOCOL_VERSION);
  all[1].onBeat(voters[0], { ...HEARTBEAT, version: OLDEST_VERSION }, 0);
  askForAdmission(1);
  expect(appended).toEqual([]);
  all[0].tick(0);
  askForAdmission(1);
  expect(appended).toEqual([`upgrade ${OLDEST_VERSION}`, 'admit']);
});

it('a stored log keeps its recorded version in a snapshot, and runs at the oldest supported one', () => {
  const stored = new LogState();
  stored.apply(logIndex(1), { type: 'upgrade', version: 6 });
  expect(LogState.restore(stored.snapshot())).toMatchObject({ recordedVersion: 6, version: OLDEST_VERSION });
});
