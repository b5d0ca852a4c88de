import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { ProxyDown } from '../../admin/diagnosis/facts.ts';
import type { Failure } from '../../admin/diagnosis/observations.ts';
import { readBypasses } from '../../cluster/bypass-record.ts';
import { readEarlyWrites } from '../../cluster/early-writes.ts';
import { IdentityError, NodeIdentity } from '../../cluster/identity/node-identity.ts';
import { commandSecrets } from '../../cluster/secrets/keyring.ts';
import { refuseOtherNodes } from '../../cluster/stored-voters.ts';
import { isWitness, type Config } from '../../config/schema.ts';
import { RefereeRecordFile } from '../../consensus/referee/record-file.ts';
import { errorCode } from '../../postgres/errors.ts';
import { validateHbaRules } from '../../proxy/access-check.ts';
import { asFailure, visibleSpace } from '../../proxy/observer.ts';
import { lockHolder } from '../../runtime/directory-lock.ts';
import { logIndex } from '../../runtime/ids.ts';
import { createLogger } from '../../runtime/log.ts';
import { checkPorts } from '../check/machine.ts';
import { refuseUnfinishedDecision } from '../force-quorum/decision.ts';
import { refuseUnfinishedRestore } from '../restore/state.ts';
import { readStoredLog } from '../stored-log.ts';

/** Examines `data_dir` as a starting proxy would, but changes nothing. */
export async function examineFiles(config: Config, file: string): Promise<ProxyDown> {
  const known = { node: config.node, configFile: resolve(file), dataDir: await visibleSpace(config.dataDir) };
  let isRunning: boolean;
  try {
    isRunning = lockHolder(config.dataDir) !== undefined;
  } catch (error) {
    if (errorCode(error) === 'EACCES') return { ...known, proxy: 'unknown' };
    return { ...known, proxy: 'stopped', failure: asFailure(error) };
  }
  const failure = await failureOf(readFiles(config));
  // A log that is being written can appear damaged, but not twice at the same place.
  const isConfirmed = failure !== undefined && isDeepStrictEqual(failure, await failureOf(readFiles(config)));
  return { ...known, proxy: isRunning ? 'unknown' : 'stopped', failure: isConfirmed ? failure : undefined };
}

/** Finds out why a proxy does not answer. The checks are repeated, because an error of its last start may be stale. */
export async function examineProxy(config: Config, file: string): Promise<ProxyDown> {
  const facts = await examineFiles(config, file);
  if (facts.failure !== undefined || facts.proxy === 'unknown') return facts;
  return { ...facts, failure: await failureOf(checkSurroundings(config)) };
}

const failureOf = (check: Promise<void>): Promise<Failure | undefined> => check.then(() => undefined, asFailure);

async function readFiles(config: Config): Promise<void> {
  const { dataDir, cluster, node } = config;
  refuseUnfinishedRestore(dataDir);
  refuseUnfinishedDecision(dataDir);
  commandSecrets(dataDir, cluster.secret);
  // Read the identity first. A running proxy could otherwise record an index beyond the log that was read.
  const identity = new NodeIdentity(dataDir, cluster.name, node);
  const log = existsSync(join(dataDir, 'raft')) ? await readStoredLog(dataDir) : undefined;
  const refusal = identity.logRefusal(log?.lastIndex ?? logIndex(0), log === undefined);
  // A witness replaces a lost log by itself.
  if (refusal !== undefined && !(isWitness(config) && refusal.code === 'log-lost')) throw new IdentityError(refusal);
  if (log !== undefined && refusal === undefined) refuseOtherNodes(config, identity.voterState, log.restored);
  readBypasses(dataDir);
  readEarlyWrites(dataDir);
  if (config.referee !== undefined) new RefereeRecordFile(dataDir);
}

async function checkSurroundings(config: Config): Promise<void> {
  const port = (await checkPorts(config)).at(0);
  if (port !== undefined) throw new Error(`${port.name}: ${port.found}`);
  if (!isWitness(config)) await validateHbaRules(config, createLogger('silent'));
}
