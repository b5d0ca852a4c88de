import { beforeEach, expect, test } from 'vitest';
import { Announcements, GROUP_LIMITS } from '../../../src/cluster/core/announcements.ts';
import { logIndex, type Gid } from '../../../src/runtime/ids.ts';

const [a, b, c, d] = ['a', 'b', 'c', 'd'] as Gid[];
const group = 'group' as Gid;
const anyone = () => true;
let own: Announcements;

/** Simulates the decoder reading a whole transaction from the WAL. */
function decode(gid: Gid, database = 'app', alone = false): void {
  own.begin(gid, logIndex(gid === a ? 5 : 3));
  own.complete(gid, database, Buffer.from(gid), alone);
}

beforeEach(() => {
  own = new Announcements({ members: 3, bytes: 100, maxDelay: 50, conflicts: 0.15 });
  decode(a);
  expect(own.next(anyone, 0)).toEqual([a]);
  own.send(a, 0);
});

test('transactions that arrive during a pending decision are sent as a group after it', () => {
  decode(b);
  decode(c);
  expect(own.next(anyone, 0)).toBeUndefined();
  own.release(a);
  expect(own.next(anyone, 0)).toEqual([b, c]);
  own.sendGroup(group, [b, c], 0);
  expect(own.get(group)).toMatchObject({ dependsOn: 3, members: [b, c], data: Uint8Array.from(Buffer.from('bc')) });
  expect([...own.gids()]).toEqual([group]);
});

test.each([
  ['overlaps on an idle proxy', 900, [b], [b]],
  ['waits on a busy proxy', 500, [b], undefined],
  ['waits among many clients', 900, [b, c, d], undefined],
])('a second transaction %s', (_, idle, later, expected) => {
  own = new Announcements(GROUP_LIMITS);
  decode(a);
  own.send(own.next(anyone, 1000, idle)![0], 1000);
  for (const gid of later) decode(gid);
  expect(own.next(anyone, 1001, idle)).toEqual(expected);
});

test('a slow decision does not block later transactions', () => {
  decode(b);
  expect(own.next(anyone, 49)).toBeUndefined();
  expect(own.next(anyone, 50)).toEqual([b]);
});

test('groups wait for a limited time while two entries of this node are queued for commit', () => {
  own.release(a);
  own.decided(c, logIndex(7), 0);
  own.decided(d, logIndex(9), 0);
  decode(b);
  expect(own.next(anyone, 49)).toBeUndefined();
  expect(own.next(anyone, 50)).toEqual([b]);
  own.send(b, 50);
  own.release(b);
  decode(c);
  expect(own.next(anyone, 60)).toBeUndefined();
  own.committed(logIndex(8), 60);
  expect(own.next(anyone, 60)).toEqual([c]);
});

/** Decides `a`, which was sent at time 0, at time 6 and commits it at time 10. Meanwhile `b` is ready to be sent. */
function commitFirst(): void {
  decode(b);
  own.decided(a, logIndex(7), 6);
  own.release(a);
  expect(own.next(anyone, 6)).toBeUndefined();
  own.committed(logIndex(7), 10);
  expect([own.next(anyone, 10), own.waitsUntil]).toEqual([undefined, 30]);
}

test("a group waits for the next transaction of the previous group's client, and is then sent", () => {
  commitFirst();
  decode(c);
  expect([own.next(anyone, 12), own.waitsUntil]).toEqual([[b, c], undefined]);
});

test('after a useless wait, the next group is sent when the previous group is decided', () => {
  commitFirst();
  expect(own.next(anyone, 30)).toEqual([b]);
  own.send(b, 30);
  decode(c);
  own.decided(b, logIndex(8), 36);
  own.release(b);
  expect(own.next(anyone, 36)).toEqual([c]);
});

test('a single client never waits', () => {
  own.decided(a, logIndex(7), 6);
  own.release(a);
  own.committed(logIndex(7), 10);
  decode(b);
  expect(own.next(anyone, 11)).toEqual([b]);
});

test('an ungroupable transaction is sent at once, and one of another database separately', () => {
  decode(b);
  decode(c, 'app', true);
  decode(d, 'other');
  expect(own.next(anyone, 0)).toEqual([c]);
  own.send(c, 0);
  expect(own.next(anyone, 0)).toBeUndefined();
  own.release(a);
  expect(own.next(anyone, 0)).toEqual([b]);
  expect(own.next(anyone, 0)).toEqual([d]);
});

test('grouping stops while conflicts are frequent, and resumes afterwards', () => {
  for (const gid of [b, c, d]) decode(gid);
  own.lostConflict();
  expect(own.next(anyone, 0)).toBeUndefined();
  for (let i = 0; i < 8; i++) own.lostConflict();
  expect(own.next(anyone, 0)).toEqual([b]);
  own.release(a);
  for (let index = 1; index <= 64; index++) own.decided(b, logIndex(index), 0);
  own.committed(logIndex(64), 0);
  expect(own.next(anyone, 0)).toEqual([c, d]);
});

test('with fewer clients, fewer conflicts suffice to stop grouping', () => {
  for (let i = 0; i < 3; i++) own.lostConflict();
  const others = Array.from({ length: 6 }, (_, i) => `other ${i}` as Gid);
  for (const gid of others) own.begin(gid, logIndex(3));
  decode(b);
  expect(own.next(anyone, 0)).toBeUndefined();
  for (const gid of others) own.release(gid);
  expect(own.next(anyone, 0)).toEqual([b]);
});
