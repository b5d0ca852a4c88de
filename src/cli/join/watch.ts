import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { StatusAnswer } from '../../admin/status.ts';
import { REQUEST_FILE } from '../../features/reclone/recloner.ts';
import type { Config } from '../../config/schema.ts';
import { ByteProgress, timeLeft, type Print } from '../progress.ts';
import { tryAskOwnStatus } from '../status/ask.ts';
import { lockHolder } from '../../runtime/directory-lock.ts';
import { findServerWithUnit } from '../../runtime/server-unit.ts';
import { poll } from '../dev/poll.ts';
import { controlService, startPostgres } from '../service.ts';
import { commandText } from '../../runtime/command-text.ts';

const POLL_INTERVAL_MS = 1000;
/**
 * The minimum time between two status messages. It hides the brief states of a normal start, which would look like
 * faults. A problem with copying the data is printed at once.
 */
const MIN_MESSAGE_INTERVAL_MS = 20_000;

/** Returns the last message to print if the node cannot become a member without the operator. */
type Obstacle = (status: StatusAnswer | undefined) => string | undefined;

/** Starts the proxy's systemd service, and waits until the node serves clients. */
export async function startProxy(config: Config, print: Print, obstacle?: Obstacle): Promise<void> {
  const isRunning = (): boolean => lockHolder(config.dataDir) !== undefined;
  if (!isRunning()) await controlService({ action: 'start' });
  await poll('the proxy starts', isRunning, { timeoutMs: 60_000, describe: () => 'see "journalctl -u pgmm"' });
  await watchCopy(config, print, obstacle);
}

/**
 * Prints progress until the node serves clients, and has installed any requested copy of a donor's data. Unanswered
 * status requests are expected, because the proxy does not answer while it installs the copy.
 */
export async function watchCopy(config: Config, print: Print, obstacle?: Obstacle): Promise<void> {
  const progress = new ByteProgress('copy of the data', print);
  let lastPrinted = '';
  let printedAt = performance.now();
  let wasRequested = false;
  for (;;) {
    const isRequested = existsSync(join(config.dataDir, REQUEST_FILE));
    const status = await tryAskOwnStatus(config);
    wasRequested ||= isRequested;
    const last = isRequested ? undefined : obstacle?.(status);
    if (last !== undefined) {
      print(last);
      return;
    }
    if (!isRequested && status?.reclone === null) {
      if (wasRequested) await startAfterCopy(config);
      wasRequested = false;
      const { node, maintenance, notFollowing, reasons } = status;
      const isInMaintenance = typeof maintenance === 'string';
      if ((notFollowing ?? reasons).length === Number(isInMaintenance)) {
        const role = notFollowing === undefined ? 'a member, and accepts writes' : 'a follower, and serves reads';
        print(`node ${node} is ${role}${isInMaintenance ? ` after "${commandText('maintenance off')}"` : ''}`);
        return;
      }
    }
    if (status?.reclone?.state === 'copying') progress.update(status.reclone.bytes, status.reclone.total);
    else {
      const now = status === undefined ? 'the proxy does not answer yet' : describe(status);
      const isDue =
        typeof status?.reclone?.problem === 'string' || performance.now() - printedAt >= MIN_MESSAGE_INTERVAL_MS;
      if (now !== lastPrinted && isDue) {
        print(now);
        [lastPrinted, printedAt] = [now, performance.now()];
      }
    }
    await sleep(POLL_INTERVAL_MS);
  }
}

/** Starts PostgreSQL if the proxy, which may not start its unit, has stopped it after a physical copy. */
async function startAfterCopy({ reclone: { dataDirectory } }: Config): Promise<void> {
  const server = dataDirectory === undefined ? undefined : await findServerWithUnit(dataDirectory);
  if (server?.isRunning === false) await startPostgres(server);
}

function describe({ notFollowing, reasons, reclone, catchUp }: StatusAnswer): string {
  if (reclone !== null)
    return `copy of the data: ${reclone.state}${reclone.problem === null ? '' : `: ${reclone.problem}`}`;
  if (catchUp === null) return (notFollowing ?? reasons).join('; ') || 'the copy has not started yet';
  return `catching up: ${catchUp.remaining} log entries remaining${timeLeft(catchUp.secondsLeft)}`;
}
