import type { ListenStmt, UnlistenStmt } from '@pgsql/types';
import { plainLiteral } from '../../runtime/sql-text.ts';
import type { StatementKind } from '../kinds.ts';
import { perform } from '../perform.ts';

/**
 * Validates the record of a LISTEN or UNLISTEN that is deferred until after the commit. Such records are kept in a
 * setting, into which a client can write anything. The valid forms are `+channel`, `-channel`, and `-` for UNLISTEN *,
 * with the channel in hex-encoded UTF-8.
 */
export const isListenChange = (change: string): boolean => /^(?:[+-](?:[\da-f]{2})+|-)$/.test(change);

export const channelIn = (change: string): string => Buffer.from(change.slice(1), 'hex').toString();

/**
 * Returns a classifier rule that defers LISTEN or UNLISTEN, because PostgreSQL cannot prepare a transaction that ran
 * either. The rewritten statement only records the command in a transaction-local setting, so ROLLBACK TO SAVEPOINT
 * undoes it. The session runs the command after the commit, when it would take effect anyway.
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
