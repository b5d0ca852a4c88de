import { expect, it } from 'vitest';
import { diagnose } from '../../../src/admin/diagnosis/diagnose.ts';
import type { Config } from '../../../src/config/schema.ts';
import type { ControlClient } from '../../../src/postgres/control-client.ts';
import { ServerAdmission, type AdmissionParts } from '../../../src/proxy/admission.ts';
import { subtransactionsOf } from '../../../src/replication/decode/subtransactions.ts';
import { WalReader } from '../../../src/replication/row-locks/wal-reader.ts';
import { lsn } from '../../../src/runtime/ids.ts';
import { HEALTHY } from '../admin/statuses.ts';

/** A server without other sessions, which answers every other query with this row. */
const serverWith = (row: object) =>
  ({
    ask: (sql: string) => Promise.resolve({ rows: sql.includes('pg_stat_activity') ? [] : [row] }),
  }) as unknown as ControlClient;

it('does not parse WAL of an unknown format', async () => {
  const page = Buffer.alloc(24);
  page.writeUInt16LE(0xd1ff);
  expect(() => new WalReader(0n).feed(page)).toThrow('unknown format D1FF');
  const server = serverWith({ bytes: '16777216', word: page });
  await expect(subtransactionsOf(server).writersOf([lsn(80n)])).rejects.toThrow('unknown format D1FF');
});

it.each([
  [0xd118, 0x8, 1],
  [0xd122, 0x4, 1],
  // Before PostgreSQL 19, this flag is XLP_BKP_REMOVABLE.
  [0xd118, 0x4, 0],
])('a WAL page of format %i with the flag %i ends %i abandoned records', (magic, flag, abandoned) => {
  const pages = [0, 1].map((number) => {
    const page = Buffer.alloc(number === 0 ? 8192 : 48);
    page.writeUInt16LE(magic);
    page.writeUInt16LE(number * flag, 2);
    page.writeBigUInt64LE(BigInt(8192 * number), 8);
    page.writeUInt32LE(number === 0 ? 20_000 : 24, 24);
    return page;
  });
  const reader = new WalReader(0n);
  expect(pages.flatMap((page) => [...reader.push(page)])).toHaveLength(abandoned);
});

it.each([
  ['99beta1', true, undefined, 'set postgres.allow_untested_version'],
  ['99.1', true, true, 'admitted'],
  ['99.1', false, undefined, 'admitted'],
  ['18.9 (Debian)', true, undefined, 'admitted'],
])('PostgreSQL %s, new: %s, allowed: %s: %s', async (version, untouched, allowUntestedVersion, outcome) => {
  const parts = {
    identity: { validate: () => undefined },
    lastIndex: () => 0,
    onChecked: () => undefined,
    copyRefusal: () => undefined,
  };
  const admission = new ServerAdmission(
    { postgres: { allowUntestedVersion }, heartbeat: { timeout: 5000 } } as Config,
    parts as unknown as AdmissionParts,
  );
  const server = serverWith({ server_version: version, untouched, committed: null, in_recovery: true });
  expect(await admission.examine(server).then(() => 'admitted', String)).toContain(outcome);
});

it('reports a node with an untested major version', () => {
  const codes = (version: string) =>
    diagnose({ ...HEALTHY, postgres: { ...HEALTHY.postgres, version } }).map(({ code }) => code);
  expect([codes('18.9'), codes('99.1')]).toEqual([[], ['untested-postgres']]);
});
