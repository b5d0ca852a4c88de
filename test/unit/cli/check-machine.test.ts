import { describe, expect, it } from 'vitest';
import { checkKeepalive } from '../../../src/cli/check/machine.ts';

describe('pgmm check of this machine', () => {
  it('says which settings have no effect without the native part of net-keepalive', () => {
    expect(checkKeepalive("Cannot find module '@yuuang/ffi-rs-linux-x64-gnu'")).toMatchObject({
      name: 'keepalive',
      status: 'warning',
      found: expect.stringMatching(/^user_timeout has no effect.*ffi-rs-linux-x64-gnu/) as string,
    });
    expect(checkKeepalive(undefined).status).toBe('ok');
  });
});
