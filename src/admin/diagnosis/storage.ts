/** Findings about disks, `data_dir` and the decision log, whether or not the proxy runs. */
import { FENCED } from '../../runtime/command-text.ts';
import type { ClusterStatus } from '../status.ts';
import { isWitness, readLog, runHere, type ProxyDown, type Viewpoint } from './facts.ts';
import { command, finding, type Finding } from './finding.ts';
import { fresh, type DiskSpace, type Failure } from './observations.ts';
import { capitalized } from './text.ts';

const MIB = 1024 * 1024;
const NEW_LOG = 'adopt --lost-log --start';
const READMISSION = 'With a new log, the node votes again once a majority of the other voters has admitted it.';

/** A disk counts as full when it has no room for another WAL segment of the default size. */
const isFull = ({ free }: DiskSpace): boolean => free < 16 * MIB;
const isLow = ({ free, size }: DiskSpace): boolean => free < Math.min(size / 20, 1024 * MIB);
const describeSpace = ({ path, free }: DiskSpace): string => `${path} has ${Math.floor(free / MIB)} MB free`;
const isNoSpace = ({ code }: Failure): boolean => code === 'ENOSPC' || code === 'EDQUOT';

export const fenced = ({ node }: Viewpoint): Finding =>
  finding('fenced', [node], `Node ${node} is fenced`, `${capitalized(FENCED)}.`);

/** Explains a failure that leaves the node without a usable decision log. Returns nothing for other failures. */
export function diagnoseLog(here: Viewpoint, failure: Failure | undefined): Finding[] {
  const { node } = here;
  const needsNewLog = (code: Finding['code'], headline: string, advice: string, condition?: string): Finding[] => [
    finding(code, [node], headline, `Found: ${failure?.message}. ${advice} ${READMISSION}`, [
      runHere(here, NEW_LOG, condition),
    ]),
  ];
  const checkDisk = "Check the disk. The command moves the damaged files aside, and keeps PostgreSQL's data.";
  switch (failure?.code ?? '') {
    case 'superseded':
      return [fenced(here)];
    case 'log-damaged':
      return needsNewLog('log-damaged', `The decision log of node ${node} is damaged`, checkDisk);
    case 'state-damaged':
      return needsNewLog('state-damaged', `A file in the data_dir of node ${node} is damaged`, checkDisk);
    case 'log-lost':
    case 'other-log':
      return needsNewLog(
        'log-lost',
        `The decision log of node ${node} was lost or rolled back`,
        'If data_dir is only misplaced or not mounted, put it back and restart the proxy instead.',
        'after making sure that data_dir cannot be put back',
      );
    default:
      return [];
  }
}

function dataDirFull(node: number, evidence: string): Finding {
  return finding(
    'data-dir-full',
    [node],
    `The disk of data_dir on node ${node} is full`,
    `${evidence}. Large transactions fail, and the proxy stops when its decision log cannot grow. Free space or ` +
      "enlarge the disk, but delete none of the proxy's files.",
  );
}

export function diagnoseDataDir(status: ClusterStatus): Finding[] {
  const { node, observed } = status;
  const found = fresh(observed.dataDir);
  if (found !== undefined && 'code' in found) return [unusableDataDir(status, found)];
  if (found !== undefined && isFull(found)) return [dataDirFull(node, describeSpace(found))];
  return observed.failure && isNoSpace(observed.failure) ? [dataDirFull(node, observed.failure.message)] : [];
}

function unusableDataDir(status: ClusterStatus, { code, message }: Failure): Finding {
  const { node } = status;
  if (code !== 'ENOENT')
    return finding(
      'data-dir-unusable',
      [node],
      `Node ${node} cannot write to its data_dir`,
      `${message}. Check the disk, its mount options and the owner of the directory.`,
    );
  const condition = 'after making sure that the other voters are a majority without it';
  return finding(
    'data-dir-missing',
    [node],
    `The data_dir of node ${node} or its decision log was deleted`,
    `${message}. What the proxy writes to its log will be lost when it stops, so stop no other node. ${READMISSION}`,
    [isWitness(status) ? command(node, 'systemctl restart pgmm', condition) : runHere(status, NEW_LOG, condition)],
  );
}

export function diagnosePostgresDisk({ node, observed, postgres }: ClusterStatus): Finding[] {
  const disk = fresh(observed.postgresDisk);
  const error = [observed.failure, observed.replayFailure].find((failure) => failure?.code === '53100');
  const evidence = disk !== undefined && isFull(disk) ? describeSpace(disk) : error?.message;
  if (evidence === undefined) return [];
  return [
    finding(
      'postgres-disk-full',
      [node],
      `The disk of PostgreSQL on node ${node} is full`,
      `Found: ${evidence}. Free space or enlarge the disk, but never delete files in pg_wal.`,
      postgres.state === 'up' ? [] : [command(node, 'systemctl start postgresql', 'after freeing space')],
    ),
  ];
}

export function diagnoseLowDisks({ node, observed }: ClusterStatus): Finding[] {
  const low = [fresh(observed.dataDir), fresh(observed.postgresDisk)].flatMap((disk) =>
    disk !== undefined && 'free' in disk && isLow(disk) && !isFull(disk) ? [describeSpace(disk)] : [],
  );
  if (low.length === 0) return [];
  const explanation = `${low.join(', and ')}. Free space or enlarge the disk.`;
  return [finding('disk-low', [node], `A disk of node ${node} is nearly full`, explanation)];
}

export function diagnoseProxyDown(facts: ProxyDown): Finding[] {
  const { node, failure, dataDir, proxy } = facts;
  if (failure !== undefined && isNoSpace(failure)) return [dataDirFull(node, failure.message)];
  const disk = dataDir !== undefined && isFull(dataDir) ? [dataDirFull(node, describeSpace(dataDir))] : [];
  const log = diagnoseLog(facts, failure);
  if (log.length > 0) return [...disk, ...log];
  if (failure !== undefined) {
    const headline = `The proxy of node ${node} cannot run`;
    const explanation = `Found: ${failure.message.replace(/\.$/, '')}.`;
    return [...disk, finding('start-failed', [node], headline, explanation, [runHere(facts, 'check')])];
  }
  if (proxy === 'unknown') {
    const explanation =
      'Its proxy does not answer. It may be starting, installing a copy of the data, or hung. Without sudo, a ' +
      'stopped proxy looks the same.';
    return [...disk, finding('unknown', [node], `The state of node ${node} is unknown`, explanation, [readLog(node)])];
  }
  return [
    ...disk,
    finding('proxy-stopped', [node], `The proxy of node ${node} is not running`, 'Start it.', [
      command(node, 'systemctl start pgmm', disk.length > 0 ? 'after freeing space' : null),
      { ...readLog(node), condition: 'if it stops again' },
    ]),
  ];
}
