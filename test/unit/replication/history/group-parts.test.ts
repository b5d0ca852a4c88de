import { describe, expect, it } from 'vitest';
import { GroupParts } from '../../../../src/replication/history/group-parts.ts';

const part = (text: string) => [Buffer.from(text)];

describe('the members of a group in the WAL of their origin', () => {
  it('are merged at the last member, while other transactions stay separate', () => {
    const parts = new GroupParts();
    parts.keep('b', part('of b'));
    parts.keep('a', part('of a'));
    expect(parts.complete('x')).toEqual({ gid: 'x', members: undefined, records: [] });
    parts.announce('group a b c');
    expect(parts.complete('c')).toEqual({
      gid: 'group',
      members: ['a', 'b', 'c'],
      records: [Buffer.from('of a'), Buffer.from('of b')],
    });
    expect(parts.complete('c').members).toBeUndefined();
  });

  it('are listed by a node that has replayed them as one transaction', () => {
    expect(new GroupParts().complete('group a b')).toEqual({ gid: 'group', members: ['a', 'b'], records: [] });
  });

  it('are not returned if the first members are missing', () => {
    const parts = new GroupParts();
    parts.keep('b', part('of b'));
    parts.announce('group a b c');
    expect(() => parts.complete('c')).toThrow(/begins within group/);
  });

  it('names a group whose first members were not read, for a reader that needs no changes', () => {
    const parts = new GroupParts();
    parts.announce('group a b');
    expect(parts.complete('b', false)).toMatchObject({ gid: 'group', members: ['a', 'b'] });
  });
});
