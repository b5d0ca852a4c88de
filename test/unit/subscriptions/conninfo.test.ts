import { expect, it } from 'vitest';
import { readConninfo } from '../../../src/features/subscriptions/conninfo.ts';

it.each([
  String.raw`host = ::1 port=5433 user=a\ b password='it\'s @=\\' dbname=shop sslmode=disable keepalives=1`,
  `postgresql://a%20b:it's%20%40=%5C@[::1]:5433/shop?sslmode=disable`,
  `postgres:///shop?host=::1&port=5433&user=a%20b&password=it's%20%40%3D%5C&sslmode=disable`,
])('reads %s as libpq does', (conninfo) => {
  expect(readConninfo(conninfo, 's')).toMatchObject([
    { host: '::1', port: 5433, user: 'a b', password: `it's @=\\`, database: 'shop', applicationName: 's', ssl: false },
  ]);
});

it.each([
  ['host=h', [{ rejectUnauthorized: false }, false]],
  ['host=/tmp sslmode=require', [false]],
  ['host=h sslmode=require', [{ rejectUnauthorized: false }]],
  ['host=h sslmode=verify-full', [{ rejectUnauthorized: true, host: 'h' }]],
  ['host=h hostaddr=127.0.0.1 sslrootcert=system', [{ rejectUnauthorized: true, host: 'h' }]],
])('connects without TLS only where %s allows it', (conninfo, ways) => {
  expect(readConninfo(conninfo, 's').map(({ ssl }) => ssl)).toMatchObject(ways);
});

it.each([
  ['host=h channel_binding=require', '"channel_binding" is not supported'],
  ['postgresql://a:1,b:2/shop', 'exactly one host'],
  ['dbname=shop', 'exactly one host'],
  ['host=h sslmode=verify-ca', 'needs a file'],
  ['host=h sslmode=required', 'invalid sslmode'],
])('refuses %s', (conninfo, message) => {
  expect(() => readConninfo(conninfo, 's')).toThrow(message);
});
