import { expect, it } from 'vitest';
import { InDoubtList } from '../../../src/cluster/in-doubt.ts';
import { nodeId } from '../../../src/runtime/ids.ts';

it('the oldest transaction in doubt is one without a decision', () => {
  const own = [
    { phase: 'decided', begun: 100 },
    { phase: 'collecting', begun: 700 },
  ];
  const foreign = [
    { gid: 'a', state: 'missing' },
    { gid: 'b', state: 'prepared' },
  ];
  const core = {
    coordinator: { list: () => own },
    participant: { list: () => foreign, gids: () => foreign.map(({ gid }) => gid), state: () => 'prepared' },
  };
  const list = new InDoubtList(() => core as never, nodeId(1));
  list.track(500);
  expect(list.summary(1000)).toEqual({ count: 4, oldest: 500 });
  foreign.pop();
  expect(list.summary(1000)).toEqual({ count: 3, oldest: 300 });
});
