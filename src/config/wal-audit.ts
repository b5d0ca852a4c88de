export const WAL_AUDIT_LEVELS = ['off', 'auto', 'all'] as const;

/** The transactions whose WAL is audited: none, those outside the fast path, or all. */
export type WalAudit = (typeof WAL_AUDIT_LEVELS)[number];

/** Returns the level that applies if `session.wal_audit` is not set. */
export function defaultWalAudit(): WalAudit {
  const given = process.env['PGMM_WAL_AUDIT'] ?? 'auto';
  const level = WAL_AUDIT_LEVELS.find((one) => one === given);
  if (level === undefined) throw new Error(`PGMM_WAL_AUDIT: expected off, auto or all, not "${given}"`);
  return level;
}
