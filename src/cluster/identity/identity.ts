import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { z } from 'zod';
import type { Founders, Memory } from '../../consensus/core/standing.ts';
import type { Restored } from '../../consensus/core/types.ts';
import type { FoundPostgres, PostgresIdentity } from '../../replication/postgres-identity.ts';
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import { FENCED } from '../../runtime/command-text.ts';
import { replaceDurably } from '../../runtime/durable-file.ts';
import { formatLsn, parseLsn } from '../../runtime/ids.ts';
import { count, readNoted } from '../../runtime/noted.ts';
import { SUPERSEDED, type PeerLogNotes } from './peer-logs.ts';

/**
 * Who this node is: its decision log in `data_dir` and its PostgreSQL belong together, and neither may go back in time.
 * A voter that forgot its log could help to elect a leader that lacks what is committed; a PostgreSQL that went back
 * lacks what this node has voted yes for. So both sides bear the same mark, and what was seen of them is noted down
 * every second (docs/internals/recovery.md).
 */
export interface Identity {
  readonly cluster: string;
  readonly node: NodeId;
  /** Random, made with the decision log; the same in PostgreSQL, table multimaster.membership. */
  readonly log: string;
  /** The PostgreSQL that belongs to it; null until the first one has been marked. */
  readonly postgres: PostgresIdentity | null;
  /** The last log entry that was known to be decided: no honest disk has less. */
  readonly decided: LogIndex;
  /**
   * Whether this log's voice counts in elections; see Memory. Undefined where a version that did not know of this made
   * it.
   */
  readonly voice?: { readonly counts: boolean; readonly founders: Founders | null };
  /** Undefined where a version made it that did not ask pg_hba.conf about clients; see `session.unlisted_clients`. */
  readonly judgesClients?: true;
  /** What was heard of the other nodes' logs. */
  readonly peers?: PeerLogNotes;
}

/** Why this node must not take part with what it has; `code` names the paragraph in docs/reference/identity.md. */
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
    | 'log-behind';
  readonly reason: string;
}

const refusal = (code: Refusal['code'], reason: string): Refusal => ({ code, reason });

/**
 * Whether the log that was restored from disk can be this node's; `isNew` if there was none. Undefined: it can, and may
 * vote.
 */
export function judgeLog(own: Identity | undefined, lastIndex: LogIndex, isNew: boolean): Refusal | undefined {
  if (own === undefined) return undefined;
  if (own.decided === SUPERSEDED) return refusal('superseded', FENCED);
  if (isNew && own.voice?.counts === true)
    return refusal('log-lost', 'data_dir contains no decision log, but this node had one');
  if (lastIndex >= own.decided) return undefined;
  return refusal(
    'log-lost',
    `the decision log in data_dir ends at entry ${lastIndex}, but this node had entry ${own.decided}: it was ` +
      'lost, or an old copy was restored',
  );
}

/** Whether this PostgreSQL is the one that belongs to the log, in a state that can follow what was seen of it. */
export function judgePostgres(
  own: Identity,
  isNew: boolean,
  found: FoundPostgres,
  lastIndex: LogIndex,
): Refusal | undefined {
  if (found.inRecovery) return refusal('standby', 'PostgreSQL is a standby, or is being restored');
  return judgeMark(own, isNew, found) ?? judgeHistory(own.postgres, found) ?? judgeIndex(found, lastIndex);
}

function judgeMark(own: Identity, isNew: boolean, { mark, committed }: FoundPostgres): Refusal | undefined {
  if (mark === undefined) {
    if (own.postgres !== null)
      return refusal('other-server', 'PostgreSQL has never been part of a cluster, but this node had another server');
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

function judgeHistory(own: PostgresIdentity | null, found: FoundPostgres): Refusal | undefined {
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

function judgeIndex({ committed }: FoundPostgres, lastIndex: LogIndex): Refusal | undefined {
  if (committed <= lastIndex) return undefined;
  return refusal(
    'log-behind',
    `PostgreSQL has committed entry ${committed}, but the decision log ends at entry ${lastIndex}`,
  );
}

const FILE = 'identity.json';

/** The identity's place on disk: replaced as a whole, durably. */
export class IdentityFile {
  readonly #path: string;
  #current: Identity | undefined;
  /** One after the other, as they go through one file. */
  #saving: Promise<void> = Promise.resolve();

  constructor(directory: string) {
    this.#path = join(directory, FILE);
    this.#current = read(this.#path);
  }

  /** Undefined in a data_dir that is used for the first time. */
  get current(): Identity | undefined {
    return this.#current;
  }

  /** Durable when it resolves. */
  save(identity: Identity): Promise<void> {
    const saved = this.#saving.then(() => this.#write(identity));
    // Whoever asked for it learns that it failed; the next one is tried all the same.
    this.#saving = saved.catch(() => undefined);
    return saved;
  }

  async #write(identity: Identity): Promise<void> {
    const { postgres } = identity;
    const text = JSON.stringify({
      ...identity,
      postgres: postgres === null ? null : { ...postgres, flushed: formatLsn(postgres.flushed) },
    });
    await replaceDurably(this.#path, `${text}\n`);
    this.#current = identity;
  }
}

/** Of a log that begins now. */
export function newIdentity(cluster: string, node: NodeId): Identity {
  const voice = { counts: false, founders: null };
  return { cluster, node, log: randomUUID(), postgres: null, decided: 0 as LogIndex, voice, judgesClients: true };
}

/** The log as a voter's memory. One that an earlier version has used counts: every log did. */
export function memoryOf(own: Identity, { hardState, snapshot, entries }: Restored): Memory {
  const wasUsed = hardState.term > 0 || snapshot !== null || entries.length > 0;
  return { name: own.log, ...(own.voice ?? { counts: wasUsed, founders: null }) };
}

const FOUNDERS = z.array(z.tuple([count, z.string()])).nullable();
/** As it stands in the file; versions before this one left out what is optional. */
const NOTED = z.looseObject({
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
  voice: z.looseObject({ counts: z.boolean(), founders: FOUNDERS }).optional(),
  judgesClients: z.literal(true).optional(),
  peers: z
    .record(z.string(), z.looseObject({ log: z.string(), decided: count, former: z.array(z.string()) }))
    .optional(),
});

/** Throws on a file that can't be understood. */
function read(path: string): Identity | undefined {
  const noted = readNoted(path, NOTED);
  if (noted === undefined) return undefined;
  const { postgres } = noted;
  const flushed = postgres === null ? null : { ...postgres, flushed: parseLsn(postgres.flushed) };
  return { ...noted, postgres: flushed } as Identity;
}
