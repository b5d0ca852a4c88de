import { describe, expect, it } from 'vitest';
import { chooseCopy, type Choice } from '../../../src/features/reclone/copy-target.ts';
import { nodeId, type NodeId } from '../../../src/runtime/ids.ts';

const [ONE, TWO] = [nodeId(1), nodeId(2)];
const unlike =
  (...pairs: readonly [Choice['method'], NodeId][]) =>
  ({ method, donor }: Choice) =>
    pairs.some(([kind, node]) => kind === method && node === donor);

describe('the choice of a copy', () => {
  it('uses the first method that a donor supports', () => {
    const choose = (isUnlike: (choice: Choice) => boolean) =>
      chooseCopy(['physical', 'logical'], [ONE, TWO], new Set(), isUnlike);
    expect(choose(unlike())).toEqual({ method: 'physical', donor: ONE });
    expect(choose(unlike(['physical', ONE]))).toEqual({ method: 'physical', donor: TWO });
    expect(choose(unlike(['physical', ONE], ['physical', TWO]))).toEqual({ method: 'logical', donor: ONE });
    const all = unlike(['physical', ONE], ['physical', TWO], ['logical', ONE], ['logical', TWO]);
    expect(choose(all)).toBeUndefined();
    expect(chooseCopy([], [ONE], new Set(), unlike())).toBeUndefined();
  });

  it('tries each donor in turn', () => {
    const failed = new Set([ONE]);
    expect(chooseCopy(['logical'], [ONE, TWO], failed, unlike())?.donor).toBe(TWO);
    failed.add(TWO);
    expect(chooseCopy(['logical'], [ONE, TWO], failed, unlike())?.donor).toBe(ONE);
    expect([...failed]).toEqual([]);
  });
});
