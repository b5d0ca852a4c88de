import type { ListenStmt, UnlistenStmt } from '@pgsql/types';
import { plainLiteral } from '../runtime/sql-text.ts';
import type { StatementKind } from './kinds.ts';
import { perform } from './perform.ts';

/**
 * Whether a recorded LISTEN or UNLISTEN is well formed: `+channel`, `-channel`, or `-` for UNLISTEN *. The channel is
 * hex-encoded UTF-8. The check is needed because a client can write anything into the setting that stores these
 * records.
 */
export const isListenChange = (change: string): boolean => /^(?:[+-](?:[\da-f]{2})+|-)$/.test(change);

export const channelIn = (change: string): string => Buffer.from(change.slice(1), 'hex').toString();

/**
 * Returns a rule that defers LISTEN or UNLISTEN, because PostgreSQL cannot prepare a transaction that ran either. The
 * rewritten statement records the change in a transaction-local setting, which savepoints also restore. The session
 * applies the change after the commit, when it would take effect anyway (session/features/listening.ts).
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
