import type { WrittenConfig } from './config-text.ts';

/**
 * The settings of a new cluster that differ from the defaults, which must suit the files of older releases. `pgmm init`
 * and the playground both write them.
 */
export const NEW_CLUSTER = {
  admin: { access: 'token', join: 'automatic' },
  guard: 'on',
  storedXids: 'refuse',
  // The drain outlasts HikariCP's shortest connection lifetime, 30 s, and ends before systemd's stop timeout, 90 s.
  poolTimes: { drainTimeout: 60_000, readmissionTimeout: 5000 },
} as const satisfies Partial<WrittenConfig>;
