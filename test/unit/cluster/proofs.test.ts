import { expect, it } from 'vitest';
import { NodeContext } from '../../../src/cluster/core/node-context.ts';
import { Proofs } from '../../../src/cluster/core/proof/proofs.ts';
import { epoch, nodeId } from '../../../src/runtime/ids.ts';

const [EPOCH, PEER] = [epoch(7), nodeId(2)];

/** Node 1, from time 0 on. */
function start(leader: number) {
  const node = new NodeContext({ self: 1, heartbeatTimeout: 2000 } as never, {} as never);
  const proposals = { leader: { node: leader, term: 1 }, duties: { epochOf: () => EPOCH } };
  const proofs = new Proofs(node, proposals as never, () => EPOCH);
  proofs.onLeaderChanged();
  return { proofs, at: (time: number) => node.beginStep(time, time) };
}

it('a proof counts from its request, and ends before the leader may exclude the node', () => {
  const { proofs, at } = start(2);
  at(900);
  proofs.onMessage(PEER, { t: 'proof', epoch: EPOCH, askedAt: 100 });
  expect([proofs.own.validUntil, proofs.own.request(900).duration]).toEqual([1675, 2250]);
});

it('a proof is void if it is for another epoch, or if its revocation has overtaken it', () => {
  const { proofs, at } = start(2);
  proofs.onMessage(PEER, { t: 'proof', epoch: epoch(3), askedAt: 100 });
  expect(proofs.own.validUntil).toBe(-Infinity);
  at(200);
  proofs.onMessage(PEER, { t: 'revoke-proof', term: 1, id: 1 });
  proofs.onMessage(PEER, { t: 'proof', epoch: EPOCH, askedAt: 100 });
  expect(proofs.own.validUntil).toBe(-Infinity);
});

it('a leader grants nothing before a majority has confirmed it in its term', () => {
  const { proofs, at } = start(1);
  const effects = at(1000);
  proofs.onBeat(PEER, { epoch: EPOCH, proof: { askedAt: 5, duration: 2250, isUrgent: true } });
  const requests = [{ node: PEER, epoch: EPOCH, askedAt: 5, endsAt: 3250 }];
  proofs.onConfirmed({ type: 'leadership-confirmed', term: 0, requests });
  expect(effects).toEqual([{ type: 'confirm-leadership', term: 1, requests }]);
  proofs.onConfirmed({ type: 'leadership-confirmed', term: 1, requests });
  expect(effects[1]).toMatchObject({ to: PEER, message: { t: 'proof', askedAt: 5 } });
});
