import type { AnnouncedDdl } from '../../ports/schema.ts';
import type { PgError } from '../../runtime/errors.ts';
import { WorkSession, type WorkSessionOptions } from '../jobs/work-session.ts';
import type { ControlClient } from '../../postgres/control-client.ts';

export interface VacuumSessionOptions extends Pick<WorkSessionOptions, 'registry' | 'server'> {
  /** Returns a client that has not connected yet. */
  readonly client: (database: string) => ControlClient;
}

/**
 * Opens a connection for ANALYZE or VACUUM under a role. PostgreSQL runs index expressions as the table's owner, in a
 * security-restricted operation. The transactions are read-only like those on the origin, because such an expression
 * could otherwise write on this node alone.
 */
export function openVacuumSession(
  { client, registry, server }: VacuumSessionOptions,
  database: string,
  { role, sessionRole, settings }: Omit<AnnouncedDdl, 'statement'>,
  notice: (notice: PgError) => void = () => undefined,
): Promise<WorkSession> {
  return WorkSession.open({
    connect: () => client(database),
    registry,
    server,
    notice,
    command: {
      job: { action: 'vacuum', tag: 'VACUUM', inBlocks: false },
      statement: '',
      role,
      sessionRole,
      settings: { ...settings, default_transaction_read_only: 'on' },
      finishes: false,
      undoable: false,
    },
  });
}
