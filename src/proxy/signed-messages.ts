import { DdlMessages } from '../catalog/ddl-message.ts';
import { encodeUnprepared } from '../catalog/unprepared-message.ts';
import type { DdlAnnouncer } from '../ports/schema.ts';
import { withoutRows } from '../sql/without-rows.ts';

/**
 * Returns the members of `DdlAnnouncer` that depend only on the cluster's secret, so that a worker can run them
 * locally.
 */
export function signedMessages(
  secret: string,
): Pick<DdlAnnouncer, 'temporaryTables' | 'unpreparedMessage' | 'announce'> {
  const messages = new DdlMessages(secret);
  return {
    temporaryTables: true,
    unpreparedMessage: (xid, gid) => encodeUnprepared(secret, xid, gid),
    announce: (gid, ordinal, ddl) => ({
      message: messages.encode(gid, ordinal, { ...ddl, statement: withoutRows(ddl.statement) }),
      token: `${gid}/${ordinal}`,
    }),
  };
}
