import { expect, it } from 'vitest';
import { BackendProgress } from '../../../../../src/replication/apply/locks/backend-progress.ts';
import type { ControlClient } from '../../../../../src/postgres/control-client.ts';

it('distinguishes backends that use CPU time, that hang, and whose state is unknown', async () => {
  const times = new Map<number, [user: number, system: number] | undefined>([
    [1, [10, 5]],
    [2, [10, 5]],
    [3, undefined],
  ]);
  const client = {
    ask: ({ values }: { values: [number[]] }) =>
      Promise.resolve({
        rows: values[0].map((pid) => {
          const time = times.get(pid);
          const stat = `${pid} (post gres) 1) R 1 ${pid} ${pid} 0 -1 4194560 5 0 0 0 ${time?.join(' ')} 0 0 20 0 1 0 100`;
          return { pid, stat: time === undefined ? null : stat };
        }),
      }),
  } as unknown as ControlClient;
  const atWork = new BackendProgress();
  expect([...(await atWork.poll(client, [1, 2, 3]))]).toEqual([]);
  times.set(1, [10, 6]).set(4, [7, 7]);
  expect([...(await atWork.poll(client, [1, 2, 3, 4]))]).toEqual([1]);
});
