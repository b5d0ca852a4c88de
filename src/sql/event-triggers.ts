import type { AlterEventTrigStmt } from '@pgsql/types';
import { plainLiteral, quote } from '../runtime/sql-text.ts';
import { DDL, unsupported } from './kinds.ts';
import type { StatementKind } from './kinds.ts';

const TAG = 'ALTER EVENT TRIGGER';
/** The names in catalog/sql/triggers/event-triggers.ts. */
const OWN_NAME = /^_?multimaster_\d\d_/;
const OF_PROXY: StatementKind = {
  ...unsupported(`cannot execute ${TAG} on an object of pgmm`, 'Do not change its event triggers.'),
  sqlstate: '42501',
};

const KEPT_AS: Readonly<Partial<Record<string, string>>> = { A: 'ENABLE', R: 'DISABLE' };

/** PL/pgSQL that tells the client so, of two expressions. */
export const keptAsNotice = (name: string, clause: string): string =>
  `RAISE NOTICE 'event trigger "%" is kept as by %', ${name}, ${clause}
    USING DETAIL = 'Event triggers fire where the client is; what they do there reaches the other nodes.'`;

/**
 * No event trigger may fire on replay: its work is in the replayed transaction already. A client's schema statements
 * fire the enabled ones whatever its session_replication_role, so ENABLE does all that ENABLE ALWAYS asks for.
 */
export function alterEventTrigger({ trigname: name = '', tgenabled = '' }: AlterEventTrigStmt): StatementKind {
  if (OWN_NAME.test(name)) return OF_PROXY;
  const clause = KEPT_AS[tgenabled];
  if (clause === undefined) return DDL;
  const body = `BEGIN ${TAG} ${quote(name)} ${clause}; ${keptAsNotice(plainLiteral(name), plainLiteral(clause))}; END`;
  return { type: 'ddl', instead: { sql: `DO ${plainLiteral(body)}`, tag: TAG } };
}
