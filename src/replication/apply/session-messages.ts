import { SESSION_PREFIX } from '../../postgres/message-prefixes.ts';
import { Message, readLogicalMessage } from '../pgoutput/messages.ts';
import { RecordReader } from './record-reader.ts';

/** The settings and roles of the client's session on the origin node. */
export interface OriginSession {
  readonly settings: Readonly<Record<string, string>>;
  readonly path: string;
  readonly role: string | null;
  readonly sessionRole: string | null;
}

const isText = (value: unknown): boolean => typeof value === 'string';

/**
 * Matches a search path that lists pg_catalog. The origin's proxy never sends such a path, and it is unsafe: a schema
 * listed before pg_catalog could override built-in names in the replay's statements.
 */
const NAMES_CATALOG = /(?:^|[\s",])pg_catalog(?:$|[\s",])/i;

/**
 * Parses a session message, which carries a client's settings and roles. Any role can emit such a message, so this
 * returns undefined unless the content has the form that a proxy writes.
 */
export function readSession(content: Buffer): OriginSession | undefined {
  let parsed: Partial<Record<keyof OriginSession | 'writer', unknown>> | null;
  try {
    parsed = JSON.parse(content.toString()) as typeof parsed;
  } catch {
    return undefined;
  }
  // An older proxy never sends `writer`. It sends `role` only if a value in the rows depends on the role.
  const { settings, path, writer = null, sessionRole = null } = parsed ?? {};
  const role = parsed?.role ?? writer;
  const isSession =
    typeof settings === 'object' &&
    settings !== null &&
    Object.values(settings).every(isText) &&
    typeof path === 'string';
  if (!isSession || NAMES_CATALOG.test(path)) return undefined;
  if (![role, sessionRole].every((name) => name === null || isText(name))) return undefined;
  return { settings, path, role, sessionRole } as OriginSession;
}

/** Returns the messages with client settings and roles from a transaction that is read in pieces. */
export async function scanForSessions(pieces: Iterable<Buffer> | AsyncIterable<Buffer>): Promise<Buffer[]> {
  const messages: Buffer[] = [];
  const reader = new RecordReader();
  for await (const piece of pieces) messages.push(...sessionsIn(reader.push(piece)));
  return messages;
}

/** Like `scanForSessions`, for changes in memory. A byte search avoids parsing if, as usual, there is no message. */
export function sessionsOf(data: Buffer): Buffer[] {
  return data.includes(SESSION_PREFIX) ? [...sessionsIn(new RecordReader().push(data))] : [];
}

function* sessionsIn(records: Iterable<Buffer>): Iterable<Buffer> {
  for (const record of records) {
    if (record[0] !== Message.message) continue;
    const { prefix, content } = readLogicalMessage(record);
    if (prefix === SESSION_PREFIX) yield Buffer.from(content);
  }
}
