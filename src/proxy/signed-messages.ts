import { DdlMessages } from '../catalog/ddl-message.ts';
import { encodeHeld } from '../catalog/held-message.ts';
import type { DdlAnnouncer } from '../ports/schema.ts';
import { withoutRows } from '../sql/without-rows.ts';

/**
 * Returns the members of `DdlAnnouncer` that depend only on the cluster's secret, so that a worker can run them
 * locally.
 */
export function signedMessages(secret: string): Pick<DdlAnnouncer, 'temporaryTables' | 'held' | 'announce'> {
  const messages = new DdlMessages(secret);
  return {
    temporaryTables: true,
    held: (xid, gid) => encodeHeld(secret, xid, gid),
    announce: (gid, ordinal, ddl) => ({
      message: messages.encode(gid, ordinal, { ...ddl, statement: withoutRows(ddl.statement) }),
      token: `${gid}/${ordinal}`,
    }),
  };
}
