import { pino } from 'pino';
import { expect, it, onTestFinished } from 'vitest';
import { BypassRecord } from '../../../src/cluster/bypass-record.ts';
import { RepairService } from '../../../src/features/repair/service.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

it('begins no round of a repair on a member that is being recloned', async () => {
  const dataDir = makeTempDir('repair');
  onTestFinished(() => removeTempDir(dataDir));
  const log = pino({ level: 'silent' });
  const service = new RepairService({
    dataDir,
    connect: () => Promise.reject(new Error('the round has begun')),
    databases: () => new Map([['app', 'app']]),
    dataNodes: () => [1, 2],
    isMember: () => true,
    isRecloning: () => true,
    bypasses: new BypassRecord(dataDir, log),
    comparison: { forget: () => undefined },
    log,
  });
  await service.call('reserve', null);
  await expect(service.call('begin', 'app')).rejects.toThrow('a reclone is in progress');
});
