import { expect, it } from 'vitest';
import { ServedClients } from '../../../src/workers/served/clients.ts';

it('the former process IDs of a worker that has exited no longer lead to its backends', () => {
  const formerPids = new Map<number, number | undefined>();
  const ports = { otherSessions: { setFormerPid: (pid: number, former?: number) => formerPids.set(pid, former) } };
  const clients = new ServedClients({} as never, ports as never, {} as never);
  clients.calls.setFormerPid(1, 101);
  clients.calls.setFormerPid(2, 102);
  clients.calls.setFormerPid(2, undefined);
  // Another worker's backend has got the process ID.
  formerPids.set(2, 202);
  clients.onWorkerExit();
  expect(Object.fromEntries(formerPids)).toEqual({ 1: undefined, 2: 202 });
});
