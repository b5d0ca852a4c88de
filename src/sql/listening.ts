import type { ListenStmt, UnlistenStmt } from '@pgsql/types';
import { plainLiteral } from '../runtime/sql-text.ts';
import type { StatementKind } from './kinds.ts';
import { perform } from './perform.ts';

/**
 * A change is `+` and a channel for LISTEN, `-` and a channel for UNLISTEN, or `-` alone for all. Channels are the
 * bytes of their UTF-8 in hexadecimal. A client can put anything else into the setting that holds the changes.
 */
export const isListening = (change: string): boolean => /^(?:[+-](?:[\da-f]{2})+|-)$/.test(change);

export const channelIn = (change: string): string => Buffer.from(change.slice(1), 'hex').toString();

/**
 * PREPARE TRANSACTION refuses a transaction that has listened. So it only notes it down, in a setting that ends with it
 * and is undone by savepoints, and the session listens when it is committed (session/features/listening.ts), which is
 * when PostgreSQL would begin to.
 */
const later =
  (sign: '+' | '-', tag: string) =>
  ({ conditionname = '' }: ListenStmt | UnlistenStmt): StatementKind => {
    const change = plainLiteral(`${sign}${Buffer.from(conditionname).toString('hex')}`);
    const sql = perform(`multimaster.note_listening(${change})`);
    return { type: 'write', certain: false, copyIn: false, instead: { sql, tag }, listens: true };
  };

export const listenLater = later('+', 'LISTEN');
export const unlistenLater = later('-', 'UNLISTEN');
