import { describe, expect, it } from 'vitest';
import { NodeClaims } from '../../../src/cluster/core/lease/node-claims.ts';
import type { ClaimsMessage, RulingsMessage } from '../../../src/cluster/core/lease/claim.ts';
import { PROTOCOL_VERSION } from '../../../src/commit/core/protocol-version.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../../src/runtime/ids.ts';
import { covers, missingScopes, Overlap, overlap, withScopes, type Scope } from '../../../src/sql/core/scopes.ts';

const row = (value: number, table = 't', column = 'id'): Scope => ({
  table,
  mode: 'update',
  equalities: [[column, [String(value)]]],
  isExact: true,
});

describe('scopes', () => {
  it.each([1, 1000])('stay bounded, and cover 1,000 rows of %i tables', (tables) => {
    const rows = Array.from({ length: 1000 }, (_, id) => row(id, `t${id % tables}`));
    const held = rows.reduce<readonly Scope[]>((all, one) => withScopes(all, missingScopes(all, [one])), []);
    expect(held).toHaveLength(65);
    expect(held.at(-1)).toMatchObject({ mode: tables === 1 ? 'update' : 'any', equalities: [] });
    expect(rows.filter((one) => !held.some((scope) => covers(scope, one)))).toEqual([]);
  });

  it('use other keys only where the equalities leave the overlap open', () => {
    const withCode = (code: string): Scope => ({ ...row(1), otherKeys: [['code', [code]]] });
    expect(overlap(row(1), row(7, 't', 'code'))).toBe(Overlap.possible);
    expect(overlap(withCode('7'), row(7, 't', 'code'))).toBe(Overlap.certain);
    expect(overlap(withCode('8'), row(7, 't', 'code'))).toBe(Overlap.none);
    expect(overlap(withCode('7'), withCode('8'))).toBe(Overlap.certain);
  });
});

/** Node 2 takes a row and ends, and then node 3 wants the row. Node 1 is the arbiter. Returns the grants. */
function grantsWhenLosing(
  isLost: (number: number, from: NodeId, grants: number) => boolean,
  expired: Gid[] = [],
): string[] {
  const epoch = 1 as Epoch;
  const ids = [1, 2, 3] as NodeId[];
  const logState = {
    version: PROTOCOL_VERSION,
    leaseHolder: { node: ids[0], epoch, term: 1 as LogIndex },
    members: new Map(ids.map((id) => [id, epoch])),
  };
  const sent: [NodeId, NodeId, ClaimsMessage | RulingsMessage][] = [];
  const grants: string[] = [];
  const nodes = ids.map(
    (self) =>
      new NodeClaims(
        { self, resendAfter: 50, heartbeatTimeout: 200, lease: { slice: 5, patience: 100 } },
        {
          epoch: () => epoch,
          acceptsWrites: () => true,
          logState: () => logState,
          waits: () => [],
          shareLocks: () => undefined,
          emit: (effect) => {
            if (effect.type === 'send') sent.push([self, effect.to, effect.message]);
            if (effect.type === 'claim-expired') expired.push(effect.gid);
            if (effect.type === 'claim-notice' && effect.notice.type === 'granted')
              grants.push(`${effect.gid} ${effect.notice.isHeld}`);
          },
        },
      ),
  );
  let [now, delivered] = [0, 0];
  const step = (): void => {
    now += 10;
    for (const [from, to, message] of sent.splice(0))
      if (!isLost(delivered++, from, grants.length)) nodes[to - 1].onMessage(from, message, now);
    for (const node of nodes) node.tick(now);
    for (const node of nodes) node.advance(now);
  };
  step();
  for (const [at, gid] of (['first', 'second'] as Gid[]).entries()) {
    nodes[at + 1].onStep({ gid, database: '', backend: 1 }, { type: 'ask', request: 1, scopes: [row(1)] }, now);
    while (grants.length === at && now < 10_000) step();
    nodes[at + 1].end(gid, now);
  }
  return grants;
}

describe('claims', () => {
  it('are granted whichever message is lost', () => {
    for (let lost = 0; lost < 12; lost++)
      expect(
        grantsWhenLosing((number) => number === lost),
        `message ${lost}`,
      ).toEqual(['first true', 'second true']);
  });

  it('expire when their node stops answering', () => {
    const expired: Gid[] = [];
    const grants = grantsWhenLosing((_number, from, granted) => from === 2 && granted > 0, expired);
    expect({ grants, expired }).toEqual({ grants: ['first true', 'second true'], expired: ['first'] });
  });

  it('let a statement run when the arbiter is out of reach', () => {
    expect(grantsWhenLosing(() => true)).toEqual(['first false', 'second false']);
  });
});
