import { setImmediate } from 'node:timers/promises';
import { pino } from 'pino';
import { expect, it, onTestFinished, vi } from 'vitest';
import { RefereeConnection } from '../../../src/consensus/referee/connection.ts';
import { EMPTY_RECORD, RefereeRecordFile } from '../../../src/consensus/referee/record-file.ts';
import { Referee, type RefereeOptions } from '../../../src/consensus/referee/referee.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

it("keeps the referee's state if a poll's answer arrives together with a later one", async () => {
  const directory = makeTempDir('referee');
  onTestFinished(() => removeTempDir(directory));
  const record = { ...EMPTY_RECORD, id: 'first' };
  await new RefereeRecordFile(directory).save(record);
  const pending: ((answer: unknown) => void)[] = [];
  const answer = (term: number) =>
    pending.shift()!({ verdict: 'yes', found: { ...record, term, joined: true, sealed: true } });
  const connection = { run: () => new Promise((resolve) => pending.push(resolve)), close: vi.fn() };
  vi.spyOn(RefereeConnection, 'open').mockResolvedValueOnce(connection as unknown as RefereeConnection);
  const log = pino({ level: 'silent' });
  const errors = vi.spyOn(log, 'error');
  const referee = new Referee({
    self: 1,
    other: 2,
    cluster: { name: 'test', secrets: () => ['secret'] },
    server: { url: 'redis://localhost' },
    directory,
    electionTimeout: 1000,
    position: () => EMPTY_RECORD,
    receive: vi.fn(),
    answered: vi.fn(),
    log,
  } as unknown as RefereeOptions);
  const nextPoll = () => expect.poll(() => pending.length, { timeout: 20_000 }).toBe(1);

  referee.start();
  await nextPoll();
  answer(0);
  await nextPoll();
  referee.send({ type: 'heartbeat', term: 1, round: 1 } as Parameters<Referee['send']>[0]);
  answer(0);
  answer(1);
  await setImmediate();
  expect(errors).not.toHaveBeenCalled();
  await referee.stop();
  expect(new RefereeRecordFile(directory).current).toMatchObject({ id: 'first', term: 1 });
});
