import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { ConnectionError, errorCode } from '../../postgres/errors.ts';
import { DataDirectory } from '../../features/reclone/data-directory.ts';
import { LOGICAL_COPY_FILE } from '../../features/reclone/logical-target.ts';
import { REQUEST_FILE } from '../../features/reclone/recloner.ts';
import { isWitness, type Config } from '../../config/schema.ts';
import { oldName } from '../../features/reclone/logical-copy/names.ts';
import { dropFormer, swapDatabases } from '../../features/reclone/logical-copy/swap.ts';
import { PgError } from '../../runtime/errors.ts';
import { faultPoint } from '../../runtime/fault-points.ts';
import type { Logger } from '../../runtime/log.ts';
import { otherUnitOf, returnToUnit } from '../../runtime/server-unit.ts';
import { ownSequences, adoptLocked, hasCurrentData } from './adopt.ts';
import { createLogicalTarget } from '../reclone-parts.ts';
import { IdentityFile } from '../../cluster/identity/identity.ts';

/** How long PostgreSQL may take to recover and accept connections, in milliseconds. */
const START_TIMEOUT = 600_000;
/** Milliseconds between two attempts to connect. */
const RETRY_INTERVAL = 500;

/**
 * If a reclone has completed its copy, replaces this node's data with that copy and marks it as this node's own. An
 * incomplete copy is discarded. The proxy must not be running. After a failure or interruption at any point, another
 * call resumes the installation.
 */
export async function installCopy(config: Config, log: Logger): Promise<void> {
  if (isWitness(config)) return;
  await installDirectory(config, log);
  await installDatabases(config, log);
}

async function installDirectory(config: Config, log: Logger): Promise<void> {
  const { dataDirectory, stop, start, keepOld } = config.reclone;
  if (dataDirectory === undefined || stop === undefined || start === undefined) return;
  const data = new DataDirectory(dataDirectory);
  if (!(await data.isInstallPending())) return data.discardCopy();
  log.info({ directory: data.path }, 'installing the copy of the data');
  await saveSequencePositions(config, log);
  const otherUnit = otherUnitOf(data.path);
  try {
    const old = await data.install({ stop, start }, keepOld, new Date());
    if (old !== undefined) log.warn(`the former data is in ${old}`);
    await whenReady(() => adopt(config, log));
    await data.finishInstall();
  } finally {
    const problem = await returnToUnit(data.path, otherUnit);
    if (problem !== undefined) log.error(problem);
  }
}

/** Installs a logical copy. The copy's state file in `data_dir` determines which steps remain. */
async function installDatabases(config: Config, log: Logger): Promise<void> {
  if (!existsSync(join(config.dataDir, LOGICAL_COPY_FILE))) return;
  const target = createLogicalTarget(config);
  const note = await target.note();
  if (note === undefined || note.state === 'loading') return target.discard();
  const { header, time, state } = note;
  if (state === 'complete') {
    log.info({ donor: header.node, index: header.index }, 'installing the copied databases');
    await saveSequencePositions(config, log);
    await swapDatabases(target.server, header, time);
    await target.markPlaced(note);
  }
  await adopt(config, log);
  faultPoint('copy.adopted');
  try {
    for (const line of await dropFormer(target.server, header, time, config.reclone.keepOld)) log.warn(line);
  } catch (error) {
    // If PostgreSQL is unavailable, throw so that the step is retried later. Any other server error would only recur,
    // so it is logged and the installation continues.
    if (!(error instanceof PgError) || error instanceof ConnectionError || error.sqlstate.startsWith('57P'))
      throw error;
    log.error({ err: error }, `could not drop the former databases (${oldName('…', time)}): ${error.message}`);
  }
  await target.finishInstall();
}

/**
 * Saves the positions of this node's sequences before its data is replaced. A failure is only logged, because
 * unreadable data is often the very reason for the reclone.
 */
async function saveSequencePositions(config: Config, log: Logger): Promise<void> {
  try {
    await whenReady(async () => (await ownSequences(config)).save(await hasCurrentData(config)), IS_STARTING);
  } catch (error) {
    const { message } = error as Error;
    const isNewNode = (new IdentityFile(config.dataDir).current?.postgres ?? null) === null;
    log[isNewNode ? 'info' : 'warn'](
      `could not read the positions of this node's sequences, so they continue from the copy: ${message}`,
    );
  }
}

/** Marks the installed copy as this node's data, and removes the file that requested the reclone, if there is one. */
async function adopt(config: Config, log: Logger): Promise<void> {
  for (const line of await adoptLocked(config, false)) log.info(line);
  await rm(join(config.dataDir, REQUEST_FILE), { force: true });
}

/** The SQLSTATE of a server that is still starting up or recovering. */
const IS_STARTING = ['57P03'];
/** The error codes of a server that is still recovering, or is not listening yet. */
export const NOT_READY = [...IS_STARTING, 'ECONNREFUSED', 'ENOENT', '08001', '08006'];

/** Retries `work` until PostgreSQL accepts connections, for at most START_TIMEOUT. */
async function whenReady(work: () => Promise<void>, retried = NOT_READY): Promise<void> {
  const deadline = performance.now() + START_TIMEOUT;
  for (;;) {
    try {
      await work();
      return;
    } catch (error) {
      if (!retried.includes(errorCode(error)) || performance.now() > deadline) throw error;
      await sleep(RETRY_INTERVAL);
    }
  }
}
