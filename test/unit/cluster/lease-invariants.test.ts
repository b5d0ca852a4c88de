import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { RULING_TYPES, STAND_IN_STATES } from '../../../src/cluster/core/lease/claim.ts';
import { LeaseAgent, type LeaseAgentEvent } from '../../../src/cluster/core/lease/lease-agent.ts';
import type { LeaseMessage } from '../../../src/cluster/messages.ts';
import { leaseMove } from '../../../src/commit/core/lease-holder.ts';
import { LogState } from '../../../src/commit/core/log-state.ts';
import { OLDEST_VERSION } from '../../../src/commit/core/protocol-version.ts';
import type { LogCommand } from '../../../src/commit/core/types.ts';
import { epoch, logIndex, nodeId, type Gid } from '../../../src/runtime/ids.ts';
import type { Scope } from '../../../src/sql/core/scopes.ts';

const [one, two, stranger] = [1, 2, 9].map(nodeId);
const SETTINGS = { self: one, resendAfter: 50, heartbeatTimeout: 200, lease: { slice: 5, patience: 100 } };

const among = <const T>(...values: T[]): fc.Arbitrary<T> => fc.constantFrom(...values);
const few = <T>(item: fc.Arbitrary<T>): fc.Arbitrary<T[]> => fc.array(item, { maxLength: 3 });
const flag = fc.boolean();
const small = fc.nat(2);
const gid = among('a' as Gid, 'b' as Gid, 'c' as Gid);
const database = among('app');
const term = among(1, 4, 5).map(logIndex);
const scopes = few(among('t', 'u').map((table): Scope => ({ table, mode: 'update', equalities: [], isExact: false })));
const maybeScopes = fc.oneof(scopes, among(undefined));
const age = fc.integer({ min: -1000, max: 1000 });
const transaction = { gid, database, backend: small };
const claim = fc.record({
  ...transaction,
  held: scopes,
  request: small,
  wanted: maybeScopes,
  running: maybeScopes,
  standIns: among(...STAND_IN_STATES),
  isLong: flag,
  isUrgent: flag,
});
const claims = few(fc.tuple(claim, fc.record({ began: age, asked: age, active: age })));
const rulings = few(fc.record({ type: among(...RULING_TYPES), gid, request: small }));
const locks = among(Uint8Array.of(1));

/** The links check only the types of fields, so their values may contradict each other and earlier messages. */
const message: fc.Arbitrary<LeaseMessage> = fc.oneof(
  fc.record({ t: among('claims'), term, serial: fc.nat(50), isComplete: flag, claims, ended: few(gid) }),
  fc.record({ t: among('rulings'), term, rulings, wantsAll: flag }),
  fc.record({ t: among('want-lease'), term, isUrgent: flag }),
  fc.record({ t: among('stand-in'), gid, database, dependsOn: term, locks, isComplete: flag, backend: small }),
  fc.record({ t: among('stand-in-ready'), gid, isHeld: flag }),
  fc.record({ t: among('long-transactions'), gids: few(gid), waits: few(fc.tuple(gid, gid)) }),
);
const step = fc.record({ type: among('ask', 'running', 'withdraw'), request: small, granted: small, scopes });
const list = locks.map((records) => ({ records, written: [], whole: [] }));
const event: fc.Arbitrary<LeaseAgentEvent> = fc.oneof(
  { weight: 4, arbitrary: fc.record({ type: among('claim'), transaction: fc.record(transaction), step }) },
  fc.record({ type: among('lease-enter', 'lease-leave', 'lease-suspend'), gid }),
  fc.record({ type: among('lease-queue'), gid, isQueued: flag }),
  fc.record({ type: among('locks-listed'), ...transaction, list }),
);
const action = fc.oneof(
  { weight: 20, arbitrary: fc.record({ from: among(two, stranger), message }) },
  { weight: 20, arbitrary: fc.record({ event }) },
  { weight: 8, arbitrary: fc.record({ pause: fc.nat(150) }) },
  fc.record({ committing: gid }),
  fc.record({ moveTo: among(one, two) }),
);

it('no sequence of peer messages violates an invariant of the lease', async () => {
  const seen = new Set<string>();
  const property = fc.property(fc.array(action, { minLength: 150, maxLength: 200 }), (actions) => {
    const log = new LogState();
    const append = (command: LogCommand) => log.apply(logIndex(log.index + 1), command);
    for (const node of [one, two]) append({ type: 'admit', node, previous: epoch(0), time: 0 });
    append({ type: 'upgrade', version: OLDEST_VERSION });
    const agent = new LeaseAgent(SETTINGS, {
      epoch: () => epoch(1),
      acceptsWrites: () => true,
      logState: () => log,
      committed: () => log.index,
      dispatched: () => log.index,
      isCommitting: () => false,
      propose: () => seen.add('proposal'),
      emit: ({ type }: { type: string }) => seen.add(type),
    });
    let now = 0;
    for (const next of actions) {
      now += 'pause' in next ? next.pause : 1;
      agent.setTime(now);
      if ('message' in next) agent.onMessage(next.from, next.message);
      else if ('event' in next) agent.step(next.event);
      else if ('committing' in next) agent.committing(next.committing);
      else if ('moveTo' in next) append(leaseMove(next.moveTo, log.members.get(next.moveTo)!));
      else agent.tick();
      agent.advance();
      agent.verify();
    }
  });
  await fc.assert(property, { numRuns: 300 });
  expect([...seen]).toEqual(expect.arrayContaining(['proposal', 'claim-notice', 'lease-revoked', 'list-locks']));
});
