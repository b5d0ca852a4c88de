import { spawnSync } from 'node:child_process';
import { describe, expect, it } from 'vitest';
import { v8Flags } from '../../../src/runtime/v8-flags.ts';

describe('the flags for V8', () => {
  it('are known to the V8 that runs the tests', () => {
    const { status, stderr } = spawnSync(process.execPath, [
      ...v8Flags(process.versions.v8),
      ...v8Flags(process.versions.v8, true),
      '--eval',
      '',
    ]);
    expect({ status, stderr: stderr.toString() }).toEqual({ status: 0, stderr: '' });
  });

  it.each([
    ['11.3.244.8-node.38', /^--interrupt-budget=/],
    ['12.4.254.21-node.56', /^--invocation-count-for-turbofan=/],
    ['13.6.233.17-node.49', /^--invocation-count-for-maglev=/],
  ])('make V8 %s optimize early', (version, flag) => {
    expect(v8Flags(version)).toContainEqual(expect.stringMatching(flag));
  });

  it.each(['11.30.1', '99.0.0'])('leave the compilers of V8 %s alone', (version) => {
    expect(v8Flags(version)).toEqual(['--heap-growing-percent=100']);
  });
});
