import { describe, expect, it } from 'vitest';
import { RefereePosition } from '../../../src/consensus/core/referee-position.ts';
import { logIndex } from '../../../src/runtime/ids.ts';

const entry = (term: number, index: number) => ({ term, index: logIndex(index) });
const PATIENCE = 100;

describe('how far the referee is taken', () => {
  it('goes no further than the other node while that one keeps up', () => {
    const told = new RefereePosition(PATIENCE);
    told.stored(entry(2, 5), 0);
    told.accepted(2, logIndex(5), 1);
    told.stored(entry(2, 8), 2);
    expect(told.peerKeepsUp(50)).toBe(true);
    expect(told.at(50)).toEqual(entry(2, 5));
    told.accepted(2, logIndex(8), 60);
    expect(told.at(60)).toEqual(entry(2, 8));
  });

  it('goes as far as this node when the other one is silent', () => {
    const told = new RefereePosition(PATIENCE);
    told.stored(entry(2, 5), 0);
    expect(told.at(0)).toEqual(entry(2, 5));
    told.accepted(2, logIndex(5), 1);
    told.stored(entry(2, 8), 2);
    expect(told.at(101)).toEqual(entry(2, 8));
  });

  it('does not wait for a node that answers and takes nothing', () => {
    const told = new RefereePosition(PATIENCE);
    told.stored(entry(2, 5), 0);
    told.accepted(2, logIndex(5), 1);
    told.stored(entry(2, 8), 200);
    for (let now = 210; now <= 300; now += 10) told.replied(now);
    expect(told.at(299)).toEqual(entry(2, 5));
    told.replied(300);
    expect(told.at(300)).toEqual(entry(2, 8));
  });

  it('restarts its timeout after an idle period', () => {
    const told = new RefereePosition(PATIENCE);
    told.stored(entry(2, 5), 0);
    told.accepted(2, logIndex(5), 1);
    told.replied(10_000);
    told.stored(entry(2, 6), 10_001);
    expect(told.at(10_050)).toEqual(entry(2, 5));
  });

  it('takes no entry of another term for one of the present term', () => {
    const told = new RefereePosition(PATIENCE);
    told.accepted(1, logIndex(4), 0);
    told.stored(entry(2, 5), 1);
    expect(told.at(2).index).toBe(0);
    // The other node's acknowledgement of an entry from an older term does not advance the position either.
    told.accepted(2, logIndex(3), 3);
    expect(told.at(4).index).toBe(0);
    told.accepted(2, logIndex(5), 5);
    expect(told.at(6)).toEqual(entry(2, 5));
  });
});
