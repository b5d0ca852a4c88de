import { expect, test } from 'vitest';
import { Leader } from '../../../src/consensus/core/leader.ts';
import { RaftLog } from '../../../src/consensus/core/log.ts';
import type { Message } from '../../../src/consensus/core/messages.ts';
import { DEFAULT_LIMITS, type RaftConfig } from '../../../src/consensus/core/types.ts';
import { logIndex, nodeId, type NodeId } from '../../../src/runtime/ids.ts';

const [one, two, three] = [1, 2, 3].map(nodeId);
const config: RaftConfig = {
  ...DEFAULT_LIMITS,
  id: one,
  voters: [one, two, three],
  electionTicks: 10,
  heartbeatTicks: 2,
  seed: 1,
};

test('a voter must acknowledge entries again once it has its voting right, even without new entries', () => {
  const sent: { to: NodeId; message: Message }[] = [];
  const leader = new Leader(config, 1, new RaftLog(null, []), (to, message) => sent.push({ to, message }));
  leader.replicate(logIndex(0));
  const accepted = { type: 'appendAccepted', term: 1, match: leader.noop } as const;
  leader.learnerReplied(two, { type: 'learner', term: 1, memory: 'new', reply: accepted });
  expect(leader.committable(leader.noop)).toBe(0);

  sent.length = 0;
  leader.heartbeatAnswered(two, { type: 'heartbeatReply', term: 1, round: 0 });
  leader.replicate(logIndex(0));
  expect(sent.filter(({ to }) => to === two)).toMatchObject([
    { message: { type: 'append', prevIndex: leader.noop, entries: [] } },
  ]);
  leader.accepted(two, accepted);
  expect(leader.committable(leader.noop)).toBe(logIndex(1));

  sent.length = 0;
  leader.heartbeatAnswered(two, { type: 'heartbeatReply', term: 1, round: 0 });
  leader.replicate(logIndex(0));
  expect(sent.filter(({ to, message }) => to === two && message.type === 'append')).toEqual([]);
});

test('a follower that infers commits is sent the stored index instead of the commit index', () => {
  const sent: Message[] = [];
  const leader = new Leader(config, 1, new RaftLog(null, []), (to, message) => to === two && sent.push(message));
  const { noop } = leader;
  leader.replicate(logIndex(0));
  leader.accepted(two, { type: 'appendAccepted', term: 1, match: noop, infers: true });
  leader.replicate(noop);
  expect(sent).toMatchObject([{ type: 'append' }, { type: 'commit', commit: 0, stored: noop }]);

  // The follower may already have acknowledged the inferred commit to a client, and that client may read from this
  // leader next.
  leader.read(7);
  leader.heartbeatAnswered(three, { type: 'heartbeatReply', term: 1, round: 1 });
  expect(leader.takeConfirmedReads()).toEqual([]);
});

test('a follower that cannot infer commits is sent every commit', () => {
  const sent: Message[] = [];
  const log = new RaftLog(null, []);
  const leader = new Leader(config, 1, log, (to, message) => to === two && sent.push(message));
  leader.replicate(logIndex(0));
  leader.accepted(two, { type: 'appendAccepted', term: 1, match: leader.noop });
  log.commitTo(leader.committable(leader.noop));
  leader.replicate(leader.noop);
  const commit = { type: 'commit', term: 1, prevIndex: leader.noop, prevTerm: 1, commit: leader.noop };
  expect(sent.slice(1)).toEqual([commit]);
});

test('a follower that has lost its state is sent every commit again, though it inferred them before', () => {
  const sent: Message[] = [];
  const log = new RaftLog(null, []);
  const leader = new Leader(config, 1, log, (to, message) => to === two && sent.push(message));
  const { noop } = leader;
  leader.replicate(logIndex(0));
  leader.accepted(two, { type: 'appendAccepted', term: 1, match: noop, infers: true });
  leader.replicate(noop);
  const learned = (match: typeof noop): void =>
    leader.learnerReplied(two, {
      type: 'learner',
      term: 1,
      memory: 'new',
      reply: { type: 'appendAccepted', term: 1, match },
    });
  learned(logIndex(0));
  leader.replicate(noop);
  learned(noop);

  sent.length = 0;
  leader.accepted(three, { type: 'appendAccepted', term: 1, match: noop });
  log.commitTo(leader.committable(noop));
  leader.replicate(noop);
  expect(sent).toMatchObject([{ type: 'commit', commit: noop }]);
});
