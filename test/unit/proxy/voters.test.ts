import { describe, expect, it } from 'vitest';
import { encodeCommand } from '../../../src/commit/log-codec.ts';
import { parseConfig } from '../../../src/config/load.ts';
import type { VoterState } from '../../../src/consensus/core/voting-right.ts';
import { EMPTY, type Restored } from '../../../src/consensus/core/types.ts';
import { minimumMembers, startingVoters } from '../../../src/proxy/parts.ts';
import { logIndex, nodeId } from '../../../src/runtime/ids.ts';

const [one, two, three, four] = [1, 2, 3, 4].map(nodeId);

const nodes = [one, two].map((id) => ({ id, peer: { host: `node${id}`, port: 1 } }));
const config = parseConfig(JSON.stringify({ node: 1, cluster: { name: 'c', secret: 'x'.repeat(16) }, nodes }), 'f');
const founded = (...by: number[]): VoterState => ({
  name: 'a',
  counts: true,
  founders: by.map((id) => [nodeId(id), String(id)] as const),
});

describe('the voters that a decision log begins with', () => {
  const letIn: Restored = {
    ...EMPTY,
    entries: [
      { index: logIndex(1), term: 1, payload: encodeCommand({ type: 'voter', node: two, memory: 'b', time: 0 }) },
    ],
  };

  it('are those of the configuration', () => {
    expect(startingVoters(config, founded(1, 2), EMPTY)).toEqual([one, two]);
    expect(startingVoters(config, { name: 'a', counts: false, founders: null }, EMPTY)).toEqual([one, two]);
  });

  it('are the founder alone until it has admitted another node', () => {
    expect(startingVoters(config, founded(1), EMPTY)).toEqual([one]);
    expect(startingVoters(config, founded(1), letIn)).toEqual([one, two]);
  });
});

describe('the members that are needed', () => {
  const least = (nodesWithData: (typeof one)[], ...copying: (typeof one)[]) =>
    minimumMembers(nodesWithData, (node) => !copying.includes(node));

  it('are a majority of the nodes with data, and one of two', () => {
    expect([least([one, two]), least([one, two, three]), least([one, two, three, four])]).toEqual([1, 2, 3]);
  });

  it('do not grow before a fourth node has its data', () => {
    expect(least([one, two, three, four], four)).toBe(2);
    expect(least([one, two, three, four], three, four)).toBe(3);
    expect(least([one, two, three], three)).toBe(2);
  });
});
