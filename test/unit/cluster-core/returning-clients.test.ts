import { expect, test } from 'vitest';
import { ReturningClients } from '../../../src/cluster/core/returning-clients.ts';

/**
 * Commits a group of two clients, one of which has its next transaction ready early. Returns whether that transaction
 * had to wait.
 */
function round(clients: ReturningClients, comesBack: boolean): boolean {
  clients.decided(2, 0, 5);
  clients.committed(10);
  const until = clients.waitUntil(1, 10);
  if (until !== undefined) expect(comesBack ? clients.waitUntil(2, 11) : clients.waitUntil(1, until)).toBeUndefined();
  return until !== undefined;
}

const rounds = (clients: ReturningClients, count: number, comesBack: boolean): number[] =>
  Array.from({ length: count }, (_, i) => i).filter(() => round(clients, comesBack));

test('clients that never write again are awaited less and less often, down to one group in 129', () => {
  expect(rounds(new ReturningClients(100), 600, false)).toEqual([0, 2, 6, 14, 30, 62, 126, 254, 383, 512]);
});

test('clients that write again are awaited by every group once the backoff has ended', () => {
  const clients = new ReturningClients(100);
  rounds(clients, 3, false);
  expect(rounds(clients, 6, true)).toEqual([3, 4, 5]);
});

test('useless waits are forgotten only after many useful waits', () => {
  const after = (paid: number): number[] => {
    const clients = new ReturningClients(100);
    rounds(clients, 14, false);
    rounds(clients, paid, true);
    return rounds(clients, 17, false);
  };
  expect([after(7), after(8)]).toEqual([
    [0, 16],
    [0, 2, 6, 14],
  ]);
});

test.each([
  [7, 7],
  [8, 7],
  [32, 30],
])('of %i clients, %i are enough for the next group', (awaited, enough) => {
  const clients = new ReturningClients(100);
  clients.decided(awaited, 0, 5);
  expect([clients.waitUntil(enough - 1, 6), clients.waitUntil(enough, 7)]).toEqual([105, undefined]);
});

test('no client is awaited for longer than the limit, whether the commit is slow or does not come', () => {
  const clients = new ReturningClients(100);
  clients.decided(2, 0, 400);
  expect(clients.waitUntil(1, 400)).toBe(500);
  clients.committed(450);
  expect(clients.waitUntil(1, 450)).toBe(550);
});

test.each([
  [1, 30],
  [0.5, 50],
  [0, 110],
])('a proxy that is idle for %d of the time waits until %i ms', (share, end) => {
  const clients = new ReturningClients(100);
  clients.decided(2, 0, 5);
  clients.committed(10, 10 * share);
  let now = 10;
  while (now < 1000 && clients.waitUntil(1, now, now * share) !== undefined) now += 1;
  expect(now).toBe(end);
});
