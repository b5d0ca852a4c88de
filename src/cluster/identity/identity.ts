import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import * as z from 'zod';
import pLimit from 'p-limit';
import type { Founders, VoterState } from '../../consensus/core/voting-right.ts';
import type { FoundPostgres, PostgresIdentity } from '../../replication/postgres-identity.ts';
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import { FENCED } from '../../runtime/command-text.ts';
import { replaceDurably } from '../../runtime/durable-file.ts';
import { formatLsn, parseLsn } from '../../runtime/ids.ts';
import { count, readStateFile } from '../../runtime/state-file.ts';
import type { DataDigest } from '../core/lineage.ts';
import { hasOrigin, originOf } from './file-origin.ts';
import { PEER_LOG, SUPERSEDED, type PeerLogRecords } from './peer-logs.ts';

/**
 * The contents of identity.json, which ties a node's decision log in `data_dir` to its PostgreSQL server. Neither may
 * be replaced or revert to an older state:
 *
 * - A voter that has lost log entries could help elect a leader that lacks decided entries.
 * - A restored server lacks transactions that the node has voted for.
 *
 * To detect both, the server stores the log's random name, and the positions of log and server are saved every second
 * (docs/internals/recovery.md).
 */
export interface Identity {
  readonly cluster: string;
  readonly node: NodeId;
  /** The random name that the decision log got at its creation. PostgreSQL stores it too, in multimaster.membership. */
  readonly log: string;
  /** The PostgreSQL server that belongs to this decision log. Null until the node has accepted a server as its own. */
  readonly postgres: PostgresIdentity | null;
  /** The last log index known to be decided. If the log on disk does not reach this index, entries have been lost. */
  readonly decided: LogIndex;
  /**
   * `counts` is whether this node has its voting right. If the node was among the voters that created the cluster,
   * `founders` lists those voters, each with the random name of its log.
   */
  readonly voice: { readonly counts: boolean; readonly founders: Founders | null };
  /** Read only by programs before SINCE_0_11. Without it, they admit clients that match no line of pg_hba.conf. */
  readonly judgesClients?: true;
  /** The last known state of each peer's decision log: its random name (see `log`) and its highest decided index. */
  readonly peers?: PeerLogRecords;
  /**
   * `unconfirmed` from `pgmm adopt --lost-log` until the node has caught up: the server may have been rolled back with
   * the log. `outdated` once that is known, until a copy replaces the data.
   */
  readonly data?: 'unconfirmed' | 'outdated' | undefined;
  /**
   * Set from the first start with a new `data_dir` and a new server until the node has caught up, or has adopted a
   * copy. Only in that time can the server be a founder's.
   */
  readonly isFirstCatchUp?: true | undefined;
  /** The server and the data with which this node has founded the cluster, if it was compared with other founders'. */
  readonly founding?: { readonly systemIdentifier: string; readonly data: DataDigest } | undefined;
  /** Set from the time that this file is found to be a copy until the other voters have confirmed the log. */
  readonly isCopy?: true | undefined;
}

export const OUTDATED = 'PostgreSQL lacks transactions that this node had committed';

/** The reason why this node must not use its log or server. `code` is listed in docs/how-to/reclone.md. */
export interface Refusal {
  readonly code:
    | 'standby'
    | 'other-cluster'
    | 'other-node'
    | 'superseded'
    | 'log-lost'
    | 'other-log'
    | 'other-server'
    | 'other-timeline'
    | 'went-back'
    | 'log-behind'
    | 'copied'
    | 'rebooted'
    | 'unrelated'
    | 'founders-differ';
  readonly reason: string;
}

const refusal = (code: Refusal['code'], reason: string): Refusal => ({ code, reason });

/**
 * Checks the decision log on disk against identity.json (`own`). `isNew` means that no log was found. Returns why the
 * node must not vote with this log, or undefined if it may.
 */
export function validateLog(own: Identity | undefined, lastIndex: LogIndex, isNew: boolean): Refusal | undefined {
  if (own === undefined) return undefined;
  if (own.decided === SUPERSEDED) return refusal('superseded', FENCED);
  if (isNew && own.voice.counts) return refusal('log-lost', 'data_dir contains no decision log, but this node had one');
  if (lastIndex >= own.decided) return undefined;
  return refusal(
    'log-lost',
    `the decision log in data_dir ends at entry ${lastIndex}, but this node had entry ${own.decided}: it was ` +
      'lost, or an old copy was restored',
  );
}

/** Checks that the server belongs to this node's log, and has not reverted to a state older than the recorded one. */
export function validatePostgres(
  own: Identity,
  isNew: boolean,
  found: FoundPostgres,
  lastIndex: LogIndex,
): Refusal | undefined {
  if (found.inRecovery) return refusal('standby', 'PostgreSQL is a standby, or is being restored');
  if (own.data === 'outdated') return refusal('went-back', OUTDATED);
  return validateMark(own, isNew, found) ?? validateHistory(own.postgres, found) ?? validateIndex(found, lastIndex);
}

function validateMark(own: Identity, isNew: boolean, { mark, committed }: FoundPostgres): Refusal | undefined {
  if (mark === undefined) {
    if (own.postgres !== null)
      return refusal(
        'other-server',
        "PostgreSQL is not this node's former server, or its first database was created again",
      );
    return committed === 0
      ? undefined
      : refusal('other-server', 'PostgreSQL contains commits of a cluster, but no record of which cluster');
  }
  if (mark.cluster !== own.cluster) return refusal('other-cluster', `PostgreSQL belongs to cluster "${mark.cluster}"`);
  if (mark.node !== own.node) return refusal('other-node', `PostgreSQL belongs to node ${mark.node}`);
  if (mark.log === own.log) return undefined;
  return isNew
    ? refusal('log-lost', 'PostgreSQL has been part of this cluster, but data_dir contains no decision log')
    : refusal('other-log', 'PostgreSQL belongs to another decision log of this node');
}

function validateHistory(own: PostgresIdentity | null, found: FoundPostgres): Refusal | undefined {
  if (own === null) return undefined;
  if (own.systemIdentifier !== found.systemIdentifier)
    return refusal(
      'other-server',
      `PostgreSQL has system identifier ${found.systemIdentifier}, not ${own.systemIdentifier}`,
    );
  if (own.timeline !== found.timeline)
    return refusal(
      'other-timeline',
      `PostgreSQL is on timeline ${found.timeline}, but was on ${own.timeline}: a standby was promoted, or a ` +
        'backup restored',
    );
  if (found.committed < own.committed)
    return refusal(
      'went-back',
      `PostgreSQL has committed entry ${found.committed}, but had committed ${own.committed} before`,
    );
  if (found.flushed < own.flushed)
    return refusal(
      'went-back',
      `PostgreSQL's WAL ends at ${formatLsn(found.flushed)}, but reached ${formatLsn(own.flushed)} before`,
    );
  return undefined;
}

function validateIndex({ committed }: FoundPostgres, lastIndex: LogIndex): Refusal | undefined {
  if (committed <= lastIndex) return undefined;
  return refusal(
    'log-behind',
    `PostgreSQL has committed entry ${committed}, but the decision log ends at entry ${lastIndex}`,
  );
}

const FILE = 'identity.json';

/** The file identity.json. Each save replaces the whole file durably. */
export class IdentityFile {
  readonly #path: string;
  #current: Identity | undefined;
  /** Saves run one at a time, because they write to the same file. */
  readonly #queue = pLimit(1);

  constructor(directory: string) {
    this.#path = join(directory, FILE);
    this.#current = read(this.#path);
  }

  /** Undefined in a data_dir that is used for the first time. */
  get current(): Identity | undefined {
    return this.#current;
  }

  /** Resolves when the identity is durable. */
  save(identity: Identity): Promise<void> {
    return this.#queue(() => this.#write(identity));
  }

  async #write(identity: Identity): Promise<void> {
    const { postgres } = identity;
    const stored = { ...identity, postgres: postgres && { ...postgres, flushed: formatLsn(postgres.flushed) } };
    await replaceDurably(this.#path, (created) => `${JSON.stringify({ ...stored, origin: originOf(created) })}\n`);
    this.#current = identity;
  }
}

/** Returns the identity for a newly created decision log. */
export function newIdentity(cluster: string, node: NodeId): Identity {
  const voice = { counts: false, founders: null };
  return { cluster, node, log: randomUUID(), postgres: null, decided: 0 as LogIndex, voice, judgesClients: true };
}

/** Returns the name of this node's decision log, and whether the node has its voting right. */
export const voterStateOf = ({ log, voice }: Identity): VoterState => ({ name: log, ...voice });

/** Returns the names of the cluster's present and former decision logs, as far as this node has met them. */
export function knownLogs({ log, voice, peers = {} }: Identity): string[] {
  const founders = voice.founders?.map(([, name]) => name) ?? [];
  return [...new Set([log, ...founders, ...Object.values(peers).flatMap((peer) => [peer.log, ...peer.former])])];
}

const FOUNDERS = z.array(z.tuple([count, z.string()])).nullable();
/** The format of identity.json. */
const FILE_SCHEMA = z.looseObject({
  cluster: z.string(),
  node: count,
  log: z.string().min(1),
  postgres: z
    .looseObject({
      systemIdentifier: z.string(),
      timeline: count,
      committed: count,
      flushed: z.string().regex(/^[0-9A-F]{1,8}\/[0-9A-F]{1,8}$/i, 'expected a position in the WAL'),
    })
    .nullable(),
  decided: count,
  voice: z.looseObject({ counts: z.boolean(), founders: FOUNDERS }),
  data: z.enum(['unconfirmed', 'outdated']).optional(),
  isFirstCatchUp: z.literal(true).optional(),
  founding: z
    .looseObject({
      systemIdentifier: z.string(),
      data: z.looseObject({ isEmpty: z.boolean(), major: count, portable: z.string(), exact: z.string() }),
    })
    .optional(),
  judgesClients: z.literal(true).optional(),
  isCopy: z.literal(true).optional(),
  /** Identifies the file to which this text was written. Every save creates another file. */
  origin: z.string().optional(),
  peers: z.record(z.string(), PEER_LOG).optional(),
});

/** Returns undefined if the file does not exist, and throws if it is invalid. */
function read(path: string): Identity | undefined {
  const stored = readStateFile(path, FILE_SCHEMA);
  if (stored === undefined) return undefined;
  const { postgres, origin, ...rest } = stored;
  const isCopy = origin !== undefined && !hasOrigin(path, origin);
  const flushed = postgres === null ? null : { ...postgres, flushed: parseLsn(postgres.flushed) };
  return { ...rest, postgres: flushed, ...(isCopy && { isCopy }) } as Identity;
}
