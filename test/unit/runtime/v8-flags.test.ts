import { spawnSync } from 'node:child_process';
import { expect, it } from 'vitest';
import { V8_FLAGS } from '../../../src/runtime/v8-flags.ts';

it('sets only flags that V8 knows', () => {
  const { status, stderr } = spawnSync(process.execPath, [...V8_FLAGS, '--eval', '']);
  expect({ status, stderr: stderr.toString() }).toEqual({ status: 0, stderr: '' });
});
