import type { AlterEventTrigStmt } from '@pgsql/types';
import { plainLiteral, quote } from '../../runtime/sql-text.ts';
import { DDL, unsupported } from '../kinds.ts';
import type { StatementKind } from '../kinds.ts';

const TAG = 'ALTER EVENT TRIGGER';
/** Matches the names of the proxy's own event triggers (catalog/sql/triggers/event-triggers.ts). */
const OWN_NAME = /^_?multimaster_\d\d_/;
const OWN_TRIGGER_REFUSED: StatementKind = {
  ...unsupported(`cannot execute ${TAG} on an object of pgmm`, 'Do not change its event triggers.'),
  sqlstate: '42501',
};

const KEPT_AS: Readonly<Partial<Record<string, string>>> = { A: 'ENABLE', R: 'DISABLE' };

/**
 * Returns a RAISE NOTICE saying that an event trigger got plain ENABLE or DISABLE (`clause`) in place of ENABLE ALWAYS
 * or ENABLE REPLICA. Both arguments are SQL expressions.
 */
export const keptAsNotice = (name: string, clause: string): string =>
  `RAISE NOTICE 'event trigger "%" is kept as by %', ${name}, ${clause}
    USING DETAIL = 'Event triggers fire where the client is; what they do there reaches the other nodes.'`;

/**
 * Rewrites ENABLE ALWAYS as ENABLE, and ENABLE REPLICA as DISABLE. Both original modes would fire the event trigger on
 * replay, although the replayed transaction already contains the trigger's effects. For the proxy's clients, ENABLE
 * acts like ENABLE ALWAYS: their schema statements fire enabled triggers under any session_replication_role.
 */
export function alterEventTrigger({ trigname: name = '', tgenabled = '' }: AlterEventTrigStmt): StatementKind {
  if (OWN_NAME.test(name)) return OWN_TRIGGER_REFUSED;
  const clause = KEPT_AS[tgenabled];
  if (clause === undefined) return DDL;
  const body = `BEGIN ${TAG} ${quote(name)} ${clause}; ${keptAsNotice(plainLiteral(name), plainLiteral(clause))}; END`;
  return { type: 'ddl', instead: { sql: `DO ${plainLiteral(body)}`, tag: TAG } };
}
