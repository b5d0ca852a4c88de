import { SECURITY_LEVEL, type Heartbeat } from '../../src/cluster/messages.ts';
import { PROTOCOL_VERSION } from '../../src/commit/core/protocol-version.ts';
import { epoch, logIndex } from '../../src/runtime/ids.ts';

/** The heartbeat of a voter that has a working server and an empty log, and is not a member. */
export const HEARTBEAT: Heartbeat = {
  clock: 1,
  wall: 0,
  committed: logIndex(0),
  decided: logIndex(0),
  epoch: epoch(0),
  postgres: true,
  bypassed: false,
  votes: true,
  version: PROTOCOL_VERSION,
  security: SECURITY_LEVEL,
  proof: { duration: 1000, askedAt: undefined, isUrgent: false },
};
