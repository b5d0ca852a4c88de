import { afterAll, beforeAll, expect, it } from 'vitest';
import { encodeUnprepared, STREAMING_THRESHOLD } from '../../../src/catalog/unprepared-message.ts';
import { UNPREPARED_PREFIX } from '../../../src/postgres/message-prefixes.ts';
import { waitFor } from '../../support/wait-for.ts';
import { ReplicationPair } from '../replication/replication-pair.ts';

const HOUR = 3_600_000;
let pair: ReplicationPair;

beforeAll(async () => {
  pair = await ReplicationPair.start();
  await pair.a.query('CREATE TABLE signed (n int); CREATE TABLE plain (n int)');
});
afterAll(() => pair.stop());

it.each([
  { what: 'long after its retirement', age: HOUR, isInProgress: false, isBypass: true },
  { what: 'that this node never signed with', age: undefined, isInProgress: false, isBypass: true },
  { what: 'at its retirement by a restart', age: 0, isInProgress: false, isBypass: false },
  { what: 'that has been in progress since', age: HOUR, isInProgress: true, isBypass: false },
])('classifies an unprepared commit with a former secret $what', async ({ age, isInProgress, isBypass }) => {
  const { a, bypasses, secrets } = pair;
  const retiredAt = (): number | undefined => (age === undefined ? undefined : Date.now() - age);
  Object.assign(secrets, { known: ['former'], forUndecided: () => (age === 0 ? [] : ['former']), retiredAt });
  bypasses.length = 0;
  const gid = pair.nextGid();
  if (isInProgress) pair.committing.add(gid);
  await a.query('BEGIN; INSERT INTO signed VALUES (1)');
  const [{ xid }] = (await a.query<{ xid: string }>('SELECT pg_current_xact_id() AS xid')).rows;
  const message = encodeUnprepared('former', BigInt(xid), gid) + ' '.repeat(STREAMING_THRESHOLD);
  await a.query('SELECT pg_logical_emit_message(true, $1, $2::text)', [UNPREPARED_PREFIX, message]);
  await a.query('COMMIT; INSERT INTO plain VALUES (1)');
  await waitFor('the later write is decoded', () => bypasses.join().includes('plain'));
  expect(bypasses.join().includes('signed')).toBe(isBypass);
});
