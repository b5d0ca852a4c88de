import { DdlMessages } from '../catalog/ddl-message.ts';
import { encodeUnprepared } from '../catalog/unprepared-message.ts';
import type { DdlAnnouncer } from '../ports/schema.ts';

/**
 * Returns the functions that encode the signed WAL messages for schema statements and unprepared transactions. They
 * need only the cluster's secret, so a worker can run them without calling the main process.
 */
export function signedMessages(
  secret: () => string,
): Pick<DdlAnnouncer, 'temporaryTables' | 'unpreparedMessage' | 'announce'> {
  return {
    temporaryTables: true,
    unpreparedMessage: (xid, gid) => encodeUnprepared(secret(), xid, gid),
    announce: (gid, ordinal, ddl) => ({
      message: new DdlMessages(secret()).encode(gid, ordinal, ddl),
      token: `${gid}/${ordinal}`,
    }),
  };
}
