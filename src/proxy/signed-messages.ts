import { DdlMessages } from '../catalog/ddl-message.ts';
import { encodeHeld } from '../catalog/held-message.ts';
import type { DdlAnnouncer } from '../ports/schema.ts';
import { withoutRows } from '../sql/without-rows.ts';

/** The parts of `DdlAnnouncer` that take nothing but the cluster's secret. */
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
