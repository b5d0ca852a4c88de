import { expect, it } from 'vitest';
import { covers } from '../../../src/cli/force-quorum/survivor.ts';

it.each([
  [['ROLL BACK a', 'ROLL BACK b', 'after 1'], ['ROLL BACK b', 'after 1'], true],
  [['ROLL BACK a', 'after 1'], ['no transaction is in doubt', 'after 1'], true],
  [['ROLL BACK a', 'after 1'], ['no transaction is in doubt', 'after 2'], false],
  [['no transaction is in doubt'], ['ROLL BACK a'], false],
  [['ROLL BACK a', 'ROLL BACK b', 'ROLL BACK c'], ['ROLL BACK c', 'ROLL BACK b'], true],
  [['ROLL BACK a'], ['COMMIT a'], false],
  [['COMMIT a'], ['no transaction is in doubt'], false],
])('whether the confirmation of %j covers %j: %s', (confirmed, current, expected) => {
  expect(covers(confirmed, current)).toBe(expected);
});
