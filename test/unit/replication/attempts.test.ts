import { describe, expect, it, vi } from 'vitest';
import { GENERATED_DIFFERS } from '../../../src/catalog/sql/constants.ts';
import { ATTEMPTS, retryAfter, type FailedAttempt } from '../../../src/replication/apply/attempts.ts';
import { PgError } from '../../../src/runtime/errors.ts';

function failed(sqlstate: string, more: Partial<FailedAttempt> = {}): FailedAttempt {
  return {
    attempt: ATTEMPTS[0],
    error: new PgError(sqlstate, 'the statement failed'),
    usedBulk: false,
    assumedIdentity: false,
    usedClientRole: false,
    findSessions: () => Promise.resolve(false),
    waiveCheck: () => false,
    waiveKeys: () => false,
    ...more,
  };
}

const hasSessions = (): Promise<boolean> => Promise.resolve(true);

describe('the attempts at a replay', () => {
  it('start with the only one that needs a single round trip', () => {
    expect(ATTEMPTS.filter(({ careful }) => !careful)).toEqual([ATTEMPTS[0]]);
  });

  it("follow each attempt under the client's role with one under the proxy's", () => {
    expect(ATTEMPTS.map(({ writer }) => writer)).toEqual(['client', 'proxy', 'client', 'proxy']);
  });

  it('combine fewer and fewer changes, and try both roles row by row', () => {
    expect(ATTEMPTS.map(({ batching }) => batching)).toEqual(['all', 'keyless', 'none', 'none']);
  });
});

describe('retryAfter', () => {
  it.each(['23505', '23P01'])('takes the next attempt after %s only if changes were combined', async (sqlstate) => {
    expect(await retryAfter(failed(sqlstate, { usedBulk: true }))).toBe('next');
    expect(await retryAfter(failed(sqlstate, { usedClientRole: true }))).toBeUndefined();
  });

  it.each(['23514', '42501'])("takes the next attempt after %s only under the client's role", async (sqlstate) => {
    expect(await retryAfter(failed(sqlstate, { usedClientRole: true }))).toBe('next');
    expect(await retryAfter(failed(sqlstate, { usedBulk: true }))).toBeUndefined();
  });

  it('takes the next attempt after a differing generated column, unless this one was careful', async () => {
    expect(await retryAfter(failed(GENERATED_DIFFERS))).toBe('next');
    expect(await retryAfter(failed(GENERATED_DIFFERS, { attempt: ATTEMPTS[1] }))).toBeUndefined();
  });

  it.each(['23514', '22007', GENERATED_DIFFERS])('repeats the attempt after %s with new settings', async (sqlstate) => {
    expect(await retryAfter(failed(sqlstate, { findSessions: hasSessions }))).toBe('same');
  });

  it.each(['23503', '23505', '08006', '40P01', '53100', '57014'])('does not scan after %s', async (sqlstate) => {
    const findSessions = vi.fn(hasSessions);
    expect(await retryAfter(failed(sqlstate, { findSessions }))).toBeUndefined();
    expect(findSessions).not.toHaveBeenCalled();
  });

  it('waives a constraint only when neither the role nor the settings can explain the violation', async () => {
    const waiveCheck = vi.fn(() => true);
    expect(await retryAfter(failed('23514', { waiveCheck, usedClientRole: true, findSessions: hasSessions }))).toBe(
      'next',
    );
    expect(await retryAfter(failed('23514', { waiveCheck, findSessions: hasSessions }))).toBe('same');
    expect(waiveCheck).not.toHaveBeenCalled();
    expect(await retryAfter(failed('23514', { waiveCheck }))).toBe('same');
    expect(waiveCheck).toHaveBeenCalledOnce();
  });
});
