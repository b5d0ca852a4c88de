import { expect, test } from 'vitest';
import { welcomeQuery, joinToken, verifyWelcomeQuery, seal, unseal } from '../../../src/features/join/welcome.ts';

const NOW = Date.UTC(2026, 0, 1);
const DAY = 24 * 3600 * 1000;
const token = joinToken('the secret', NOW);
const query = welcomeQuery(token);

test('a token is valid for a day and for its own cluster only, and is never transmitted', () => {
  expect(query).not.toContain(token.split('.')[1]);
  expect(verifyWelcomeQuery('the secret', query, NOW + DAY - 1)).toBe(token);
  expect(verifyWelcomeQuery('the secret', query, NOW + DAY)).toBeUndefined();
  expect(verifyWelcomeQuery('another secret', query, NOW)).toBeUndefined();
});

test.each([
  ['no parameters', ''],
  ['no proof', query.replace(/proof=.*/, '')],
  ['a part of the proof', query.slice(0, -2)],
  ['a later expiry', query.replace('expiry=', 'expiry=9')],
])('a request with %s is refused', (_what, wrong) => {
  expect(verifyWelcomeQuery('the secret', wrong, NOW)).toBeUndefined();
});

test('the answer can be decrypted only with that token, and only if it is unmodified', () => {
  const welcome = { secret: 'the secret', settings: [], hostLines: ['host all all samenet scram-sha-256'] };
  const sealed = seal(token, welcome);
  expect(Buffer.from(sealed.content, 'hex').toString()).not.toContain('secret');
  expect(unseal(token, sealed)).toEqual(welcome);
  expect(() => unseal(joinToken('another secret', NOW), sealed)).toThrow('authenticate');
  expect(() => unseal(token, { ...sealed, content: `${sealed.content}00` })).toThrow('authenticate');
});
