import { expect, it } from 'vitest';
import { ReplayedNotifications } from '../../../src/replication/apply/replayed-notifications.ts';
import { Notifications } from '../../../src/replication/notifications.ts';
import type { Gid } from '../../../src/runtime/ids.ts';
import { createLogger } from '../../../src/runtime/log.ts';

const [GROUP, A, B] = ['g', 'a', 'b'] as Gid[];

/** Returns the payloads of each successful query of a delivery. A query with the payload "bad" fails. */
async function delivered(notifications: Notifications): Promise<string[]> {
  const queries: string[] = [];
  const query = (sql: string): Promise<string[][]> => {
    if (sql.includes('bad')) return Promise.reject(new Error('refused'));
    if (sql.includes('pg_notify')) queries.push([...sql.matchAll(/'(\w*)'\)/g)].map((match) => match[1]).join());
    return Promise.resolve([['1']]);
  };
  await notifications.deliver(Promise.resolve({ query, closed: undefined }));
  return queries;
}

it.each([
  ['share a query', ['x', 'y', 'z'], ['x,y,z']],
  ['get separate queries if they are identical', ['x', 'y', 'x'], ['x,y', 'x']],
  ['survive the failure of another transaction', ['x', 'bad', 'z'], ['x', 'z']],
])('the notifications of a group that was replayed twice %s', async (_what, payloads, expected) => {
  const notifications = new Notifications(createLogger('silent'));
  const transactions = payloads.map((payload) => new Set([`c\0${payload}`]));
  notifications.addReplayed(GROUP, transactions);
  notifications.addReplayed(GROUP, transactions);
  notifications.committed(GROUP, [A, B]);
  expect(await delivered(notifications)).toEqual(expected);
});

it('a sender is named for its own notifications only', async () => {
  const notifications = new Notifications(createLogger('silent'));
  for (const message of ['\x002', 'c\0y']) notifications.add(B, Buffer.from(message));
  for (const message of ['\x001', 'c\0x']) notifications.add(A, Buffer.from(message));
  notifications.committed(GROUP, [A, B]);
  notifications.addReplayed('other' as Gid, [new Set(['c\0z'])]);
  notifications.committed('other' as Gid);
  expect(await delivered(notifications)).toEqual(['1,x,2,y,', 'z']);
});

it('a replay orders transactions as their group does, with the notifications of deferred triggers', () => {
  const replayed = new ReplayedNotifications();
  for (const gid of [B, A]) {
    replayed.add(Buffer.from(`c\0${gid}`));
    replayed.setGid(Buffer.from(gid));
    for (const payload of [gid, 'late']) replayed.add(Buffer.from(`c\0${payload}`));
    replayed.endTransaction();
  }
  expect(replayed.finish('g a b').flatMap((messages) => [...messages])).toEqual(['c\0a', 'c\0late', 'c\0b', 'c\0late']);
});
