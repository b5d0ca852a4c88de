import { describe, expect, it } from 'vitest';
import { RefereePosition } from '../../../src/consensus/core/referee-position.ts';
import { logIndex } from '../../../src/runtime/ids.ts';

const entry = (term: number, index: number) => ({ term, index: logIndex(index) });
const PATIENCE = 100;

describe('the log position stored in the referee', () => {
  it('goes no further than the other node while that one keeps up', () => {
    const refereePosition = new RefereePosition(PATIENCE);
    refereePosition.stored(entry(2, 5), 0);
    refereePosition.accepted(2, logIndex(5), 1);
    refereePosition.stored(entry(2, 8), 2);
    expect(refereePosition.peerKeepsUp(50)).toBe(true);
    expect(refereePosition.at(50)).toEqual(entry(2, 5));
    refereePosition.accepted(2, logIndex(8), 60);
    expect(refereePosition.at(60)).toEqual(entry(2, 8));
  });

  it('goes as far as this node when the other one is silent', () => {
    const refereePosition = new RefereePosition(PATIENCE);
    refereePosition.stored(entry(2, 5), 0);
    expect(refereePosition.at(0)).toEqual(entry(2, 5));
    refereePosition.accepted(2, logIndex(5), 1);
    refereePosition.stored(entry(2, 8), 2);
    expect(refereePosition.at(101)).toEqual(entry(2, 8));
  });

  it('does not wait for a node that replies but accepts no entries', () => {
    const refereePosition = new RefereePosition(PATIENCE);
    refereePosition.stored(entry(2, 5), 0);
    refereePosition.accepted(2, logIndex(5), 1);
    refereePosition.stored(entry(2, 8), 200);
    for (let now = 210; now <= 300; now += 10) refereePosition.replied(now);
    expect(refereePosition.at(299)).toEqual(entry(2, 5));
    refereePosition.replied(300);
    expect(refereePosition.at(300)).toEqual(entry(2, 8));
  });

  it('restarts its timeout after an idle period', () => {
    const refereePosition = new RefereePosition(PATIENCE);
    refereePosition.stored(entry(2, 5), 0);
    refereePosition.accepted(2, logIndex(5), 1);
    refereePosition.replied(10_000);
    refereePosition.stored(entry(2, 6), 10_001);
    expect(refereePosition.at(10_050)).toEqual(entry(2, 5));
  });

  it('does not mistake an entry of another term for one of the current term', () => {
    const refereePosition = new RefereePosition(PATIENCE);
    refereePosition.accepted(1, logIndex(4), 0);
    refereePosition.stored(entry(2, 5), 1);
    expect(refereePosition.at(2).index).toBe(0);
    // The other node's acknowledgement of an entry from an older term does not advance the position either.
    refereePosition.accepted(2, logIndex(3), 3);
    expect(refereePosition.at(4).index).toBe(0);
    refereePosition.accepted(2, logIndex(5), 5);
    expect(refereePosition.at(6)).toEqual(entry(2, 5));
  });
});
