import { expect, it } from 'vitest';
import { readProc } from '../../../src/runtime/proc.ts';

it('returns undefined for a process that does not exist', () => {
  expect(readProc('0/stat')).toBeUndefined();
});

it.runIf(process.platform === 'linux')('throws an error that does not mean a missing or hidden process', () => {
  expect(() => readProc('self')).toThrow('EISDIR');
});
