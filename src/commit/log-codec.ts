import { Packr } from 'msgpackr';
import type { Epoch, Gid, LogIndex, NodeId } from '../runtime/ids.ts';
import type { LogSnapshot } from './core/log-state.ts';
import type { LogCommand, SettingValues } from './core/types.ts';

/**
 * Commands and snapshots are stored in the decision log as msgpack. A command is an array whose first element is a kind
 * number. Other versions of the program read the same log, so kinds are never renumbered and fields are only added at
 * the end.
 */
const packr = new Packr({ useRecords: false });

const COMMIT = 1;
const ADMIT = 2;
const EXCLUDE = 3;
const VOTER = 4;
const LOCK = 5;
const UNLOCK = 6;
const FREE_LOCKS = 7;
const LOCK_WAITS = 8;
const UPGRADE = 9;
const LEASE_HOLDER = 10;
const PARK = 11;
const COMMIT_CLIENT_PREPARED = 12;
const ROLLBACK = 13;
const VOTERS = 14;
const SETTINGS = 15;
/** The COMMIT of a group has its own kind, so that a version without groups fails instead of misreading it. */
const COMMIT_GROUP = 20;

/**
 * Encodes a value that stays in memory. msgpackr returns a view into a buffer that all its encoders share. While peers
 * fetch a large transaction, each such view would keep megabytes of that transaction from being freed.
 */
const packCopy = (value: unknown): Buffer => Buffer.from(packr.pack(value));

/** An entry without a command is a no-op, and has an empty payload. */
export function encodeCommand(command: LogCommand | undefined): Uint8Array {
  return command === undefined ? new Uint8Array(0) : packCopy(toArray(command));
}

function toArray(command: LogCommand): unknown[] {
  switch (command.type) {
    case 'commit': {
      const { gid, database, time, dependsOn, notify, members, finishedBy } = command;
      if (finishedBy !== undefined) return [COMMIT_CLIENT_PREPARED, gid, database, time, dependsOn, notify, finishedBy];
      return members === undefined
        ? [COMMIT, gid, database, time, dependsOn, notify]
        : [COMMIT_GROUP, gid, database, time, dependsOn, notify, members];
    }
    case 'park':
      return [PARK, command.gid, command.database, command.time, command.name, command.owner, command.isSerializable];
    case 'rollback':
      return [ROLLBACK, command.gid, command.finishedBy];
    case 'admit':
      return [
        ADMIT,
        command.node,
        command.previous,
        command.time,
        ...(command.lost === undefined ? [] : [command.lost]),
      ];
    case 'exclude':
      return [EXCLUDE, command.node, command.epoch, command.reason, command.time, command.slow === true];
    case 'voter':
      return [VOTER, command.node, command.memory, command.time];
    case 'voters':
      return [VOTERS, command.voters];
    case 'lock': {
      const { node, epoch, session, request, lock, shared, wait } = command;
      return [LOCK, node, epoch, session, request, lock, shared, wait];
    }
    case 'unlock':
      return [UNLOCK, command.node, command.epoch, command.session, command.request, command.locks ?? null];
    case 'lock-waits':
      return [LOCK_WAITS, command.node, command.epoch, command.session, command.request, command.blocks];
    case 'free-locks':
      return [FREE_LOCKS, command.node, command.epoch];
    case 'settings':
      return [SETTINGS, command.values];
    case 'upgrade':
      return [UPGRADE, command.version];
    case 'serializable-home':
      return [LEASE_HOLDER, command.node, command.epoch];
  }
}

/**
 * Decodes a log entry's command. Returns undefined for an empty payload, which is a leader's no-op. Throws on an
 * unknown kind, which only a newer version can have written.
 */
export function decodeCommand(payload: Uint8Array): LogCommand | undefined {
  if (payload.length === 0) return undefined;
  const fields = readFields(payload);
  switch (fields[0]) {
    case COMMIT:
    case COMMIT_GROUP: {
      const [, gid, database, time, dependsOn, notify, members] = fields as [
        ...[number, Gid, string, number, LogIndex, boolean],
        Gid[] | undefined,
      ];
      return { type: 'commit', gid, database, time, dependsOn, notify, ...(members !== undefined && { members }) };
    }
    case ADMIT: {
      const [, node, previous, time, lost] = fields as [number, NodeId, Epoch, number, Gid[] | undefined];
      return { type: 'admit', node, previous, time, ...(lost !== undefined && { lost }) };
    }
    case EXCLUDE: {
      const [, node, epoch, reason, time, slow] = fields as [number, NodeId, Epoch, string, number, boolean];
      return { type: 'exclude', node, epoch, reason, time, slow };
    }
    case VOTER: {
      const [, node, memory, time] = fields as [number, NodeId, string, number];
      return { type: 'voter', node, memory, time };
    }
    case VOTERS:
      return { type: 'voters', voters: fields[1] as NodeId[] };
    case LOCK: {
      const [, node, epoch, session, request, lock, shared, wait] = fields as [
        ...[number, NodeId, Epoch, number, number],
        ...[string, boolean, boolean],
      ];
      return { type: 'lock', node, epoch, session, request, lock, shared, wait };
    }
    case UNLOCK: {
      const [, node, epoch, session, request, locks] = fields as [
        ...[number, NodeId, Epoch, number, number],
        [string, boolean][] | null,
      ];
      return { type: 'unlock', node, epoch, session, request, locks: locks ?? undefined };
    }
    case LOCK_WAITS: {
      const [, node, epoch, session, request, blocks] = fields as [number, NodeId, Epoch, number, number, number[]];
      return { type: 'lock-waits', node, epoch, session, request, blocks };
    }
    case FREE_LOCKS: {
      const [, node, epoch] = fields as [number, NodeId, Epoch];
      return { type: 'free-locks', node, epoch };
    }
    case UPGRADE:
      return { type: 'upgrade', version: fields[1] as number };
    case LEASE_HOLDER: {
      const [, node, epoch] = fields as [number, NodeId, Epoch];
      return { type: 'serializable-home', node, epoch };
    }
    default:
      return decodeRare(fields);
  }
}

function decodeRare(fields: unknown[]): LogCommand {
  switch (fields[0]) {
    case PARK: {
      const [, gid, database, time, name, owner, isSerializable] = fields as [
        ...[number, Gid, string, number],
        ...[string, string, boolean],
      ];
      return { type: 'park', gid, database, time, name, owner, isSerializable };
    }
    case COMMIT_CLIENT_PREPARED: {
      const [, gid, database, time, dependsOn, notify, finishedBy] = fields as [
        ...[number, Gid, string, number],
        ...[LogIndex, boolean, NodeId],
      ];
      return { type: 'commit', gid, database, time, dependsOn, notify, finishedBy };
    }
    case SETTINGS:
      return { type: 'settings', values: fields[1] as SettingValues };
    case ROLLBACK: {
      const [, gid, finishedBy] = fields as [number, Gid, NodeId];
      return { type: 'rollback', gid, finishedBy };
    }
    default:
      throw new Error(`decision log entry of unknown kind ${String(fields[0])}: it was written by a newer version`);
  }
}

function readFields(payload: Uint8Array): unknown[] {
  let fields: unknown;
  try {
    fields = packr.unpack(payload);
  } catch {
    fields = undefined;
  }
  if (Array.isArray(fields) && typeof fields[0] === 'number') return fields as unknown[];
  throw new Error('a decision log entry is damaged: its content is invalid');
}

/** The bytes with which every VOTERS entry begins: the header of an array of two elements, and the kind. */
const [VOTERS_HEADER, VOTERS_KIND] = packCopy([VOTERS, []]);

/** Returns the list of a VOTERS entry. Raft calls this for every entry, so other entries are not decoded. */
export function votersOfEntry(payload: Uint8Array): readonly NodeId[] | undefined {
  if (payload[0] !== VOTERS_HEADER || payload[1] !== VOTERS_KIND) return undefined;
  return readFields(payload)[1] as NodeId[];
}

export function encodeSnapshot(snapshot: LogSnapshot): Uint8Array {
  return packCopy(snapshot);
}

export function decodeSnapshot(state: Uint8Array): LogSnapshot {
  let snapshot: Partial<LogSnapshot> | null;
  try {
    snapshot = packr.unpack(state) as typeof snapshot;
  } catch {
    snapshot = null;
  }
  if (typeof snapshot?.index === 'number' && Array.isArray(snapshot.members)) return snapshot as LogSnapshot;
  throw new Error('a snapshot of the decision log is damaged: its content is invalid');
}
