import { describe, expect, it } from 'vitest';
import { isUsable, checkLiveSlot } from '../../../src/replication/slots/slots.ts';
import { lsn, ZERO_LSN } from '../../../src/runtime/ids.ts';

const AT = lsn(0x16b3748n);

describe('the live slot', () => {
  it('is read on where it is as it should be', () => {
    const found = { isLost: false, confirmed: AT };
    expect(isUsable(found)).toBe(true);
    expect(checkLiveSlot(found, true)).toBeUndefined();
    expect(checkLiveSlot(found, false)).toBeUndefined();
  });

  it('is made at the first start, and nothing is missed by that', () => {
    expect(checkLiveSlot(undefined, false)).toEqual({ unseen: undefined });
  });

  it('begins anew when it was dropped: what is missed is not known', () => {
    expect(checkLiveSlot(undefined, true)).toEqual({ unseen: { from: undefined } });
  });

  it('begins anew when PostgreSQL has given it up: what is missed begins where it had come to', () => {
    expect(checkLiveSlot({ isLost: true, confirmed: AT }, true)).toEqual({ unseen: { from: AT } });
    expect(checkLiveSlot({ isLost: true, confirmed: ZERO_LSN }, false)).toEqual({ unseen: { from: undefined } });
  });

  it('begins anew when its making was interrupted', () => {
    const found = { isLost: false, confirmed: ZERO_LSN };
    expect(isUsable(found)).toBe(false);
    expect(checkLiveSlot(found, false)).toEqual({ unseen: undefined });
  });
});
