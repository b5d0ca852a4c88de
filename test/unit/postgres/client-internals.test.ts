import pg from 'pg';
import { expect, it } from 'vitest';
import { connectionOf } from '../../../src/postgres/client-internals.ts';

it('fails if node-postgres no longer has a private member that the proxy uses', () => {
  const client = new pg.Client();
  expect(connectionOf(client).stream).toBe(client.connection.stream);
  Reflect.deleteProperty(client.connection, '_ending');
  expect(() => connectionOf(client)).toThrow('node-postgres has no "_ending"');
});
