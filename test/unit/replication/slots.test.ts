import { describe, expect, it } from 'vitest';
import { isUsable, checkLiveSlot } from '../../../src/replication/slots/slots.ts';
import { lsn, ZERO_LSN } from '../../../src/runtime/ids.ts';

const AT = lsn(0x16b3748n);

describe('the live slot', () => {
  it('is reused if it is intact', () => {
    const found = { isLost: false, confirmed: AT };
    expect(isUsable(found)).toBe(true);
    expect(checkLiveSlot(found, true)).toBeUndefined();
    expect(checkLiveSlot(found, false)).toBeUndefined();
  });

  it('is created at the first start, without a gap', () => {
    expect(checkLiveSlot(undefined, false)).toEqual({ unseen: undefined });
  });

  it('is re-created after it was dropped, with a gap of unknown start', () => {
    expect(checkLiveSlot(undefined, true)).toEqual({ unseen: { from: undefined } });
  });

  it('is re-created after PostgreSQL invalidated it, with a gap from its last position', () => {
    expect(checkLiveSlot({ isLost: true, confirmed: AT }, true)).toEqual({ unseen: { from: AT } });
    expect(checkLiveSlot({ isLost: true, confirmed: ZERO_LSN }, false)).toEqual({ unseen: { from: undefined } });
  });

  it('is re-created if its creation was interrupted', () => {
    const found = { isLost: false, confirmed: ZERO_LSN };
    expect(isUsable(found)).toBe(false);
    expect(checkLiveSlot(found, false)).toEqual({ unseen: undefined });
  });
});
