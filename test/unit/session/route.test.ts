import { beforeAll, describe, expect, it } from 'vitest';
import { PgError } from '../../../src/runtime/errors.ts';
import { Statements, UNKNOWN } from '../../../src/session/backend/statements.ts';
import { asParsed, classify } from '../../../src/session/query/classify.ts';
import type { Classified } from '../../../src/session/query/classify.ts';
import { routeExecute, routeFunctionCall, routeQuery } from '../../../src/session/query/route.ts';
import type { RouteState } from '../../../src/session/query/route.ts';
import { Classifier } from '../../../src/sql/classifier.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import type { TransactionStatus } from '../../../src/wire/codes.ts';
import type { Lsn } from '../../../src/runtime/ids.ts';
import { UnsafeSince } from '../../../src/sql/unsafe-since.ts';

beforeAll(loadParser);

const NO_QUORUM = new PgError('57P03', 'no quorum');
const UPDATE = 'UPDATE t SET n = 1';

function classified(sql: string): Classified {
  const classifier = new Classifier(() => ({
    volatileNames: new Set(),
    taintedRelations: new Set(),
  }));
  const link = { encoding: 'UTF8', standardStrings: true };
  const query = classify(
    { classifier, link, backend: { statements: new Statements() } },
    Buffer.from(sql),
    0,
    sql.length,
  );
  if (query.type === 'later') throw new Error(`"${sql}" was not classified at once`);
  return query;
}

const CLASSIFIER = {
  firesAdvisoryLocks: false,
  hidesAdvisoryLocks: false,
  dependsOnSession: undefined,
  changingSince: undefined,
  unsafeSince: new UnsafeSince(),
};

/** Builds a frozen state, so that routing throws if it modifies the state. */
const stateOf = (status: TransactionStatus, more: Partial<RouteState> = {}): RouteState =>
  Object.freeze({
    link: Object.freeze({ status, clientReadOnly: false }),
    classifier: CLASSIFIER,
    commits: { isFollower: false, refusal: () => undefined },
    database: 'postgres',
    transaction: Object.freeze({ hasRun: true }),
    advisoryIfUsed: undefined,
    isSerializable: false,
    ...more,
  });

const REFUSING = { commits: { isFollower: false, refusal: () => NO_QUORUM } };
const TRIGGERS = { classifier: { ...CLASSIFIER, firesAdvisoryLocks: true, hidesAdvisoryLocks: true } };
const NEW_SCHEMA = { classifier: { ...TRIGGERS.classifier, changingSince: 1n as Lsn } };

describe('what a Query needs before it runs', () => {
  it.each<[TransactionStatus, string, object, Partial<RouteState>?]>([
    ['I', 'SELECT 1', { type: 'read' }],
    ['I', UPDATE, { type: 'wrap', write: { certain: true, query: true } }],
    ['I', 'BEGIN', { type: 'begin', needsLease: false }],
    ['I', 'BEGIN', { type: 'begin', needsLease: true }, { isSerializable: true }],
    ['I', 'BEGIN ISOLATION LEVEL SERIALIZABLE', { type: 'begin', needsLease: true }],
    ['I', 'COMMIT', { type: 'pass', control: true }],
    ['I', 'DISCARD ALL', { type: 'pass', control: true, forgets: { what: 'everything' } }],
    ['I', 'CREATE TABLE u (n int)', { type: 'script', repeat: 'never' }],
    ['I', `CREATE TABLE u (n int); ${UPDATE}`, { type: 'script', repeat: 'if repeatable' }],
    ['I', `BEGIN; ${UPDATE}; COMMIT`, { type: 'script', repeat: 'never' }],
    ['I', 'FROBNICATE t', { type: 'check' }],
    ['T', 'FROBNICATE t', { type: 'check' }],
    ['I', 'FROBNICATE t; COMMIT', { type: 'check' }],
    ['T', 'SELECT 1', { type: 'pass', control: false }],
    ['T', 'SELECT 1', { type: 'pass', control: false }, TRIGGERS],
    ['T', 'SELECT 1', { type: 'doubtful read' }, NEW_SCHEMA],
    ['T', 'SELECT 1', { type: 'doubtful read' }, { ...NEW_SCHEMA, advisoryIfUsed: { any: true, isTracking: true } }],
    ['T', UPDATE, { type: 'pass', control: false }],
    ['T', UPDATE, { type: 'refuse', error: NO_QUORUM }, REFUSING],
    ['T', UPDATE, { type: 'locking' }, TRIGGERS],
    ['T', 'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE', { type: 'serializable' }],
    ['T', `CREATE TABLE u (n int); ${UPDATE}`, { type: 'script', repeat: 'never' }],
    ['T', 'SAVEPOINT s', { type: 'savepoint' }],
    ['T', 'COMMIT', { type: 'commit' }],
    ['T', 'COMMIT AND CHAIN', { type: 'script' }],
    ['T', 'ROLLBACK', { type: 'pass', control: true }],
    ['T', 'ROLLBACK', { type: 'script' }, { advisoryIfUsed: { any: true, isTracking: false } }],
    ['E', UPDATE, { type: 'pass' }, REFUSING],
    ['E', 'CREATE TABLE u (n int)', { type: 'pass' }],
  ])('in status %s, %s: %j', (status, sql, route, more = {}) => {
    expect(routeQuery(stateOf(status, more), classified(sql))).toMatchObject(route);
  });
});

describe('what an Execute in a block needs before it runs', () => {
  it.each<[string, string, Partial<RouteState>?]>([
    [UPDATE, 'pass'],
    [UPDATE, 'batch', REFUSING],
    [UPDATE, 'batch', TRIGGERS],
    ['SELECT 1', 'pass', REFUSING],
    ['COMMIT', 'batch'],
  ])('%s: %s', (sql, route, more = {}) => {
    expect(routeExecute(stateOf('T', more), { ...UNKNOWN, kind: asParsed(classified(sql)).kind })).toBe(route);
  });
});

describe('what a FunctionCall needs before it runs', () => {
  const [INT4PL, PG_NOTIFY, SETVAL, SETVAL3] = [177, 3036, 1576, 1765];

  it('needs a transaction block unless the client has one, even if the client is read-only', () => {
    expect(routeFunctionCall(stateOf('I'), INT4PL)).toEqual({ type: 'wrap', takesLocks: false });
    expect(routeFunctionCall(stateOf('T'), INT4PL).type).toBe('pass');
    expect(routeFunctionCall(stateOf('I', { link: { status: 'I', clientReadOnly: true } }), INT4PL).type).toBe('wrap');
  });

  it.each([PG_NOTIFY, SETVAL, SETVAL3])('is refused for the built-in function %i, which has a wrapper', (oid) => {
    expect(routeFunctionCall(stateOf('T'), oid)).toMatchObject({ type: 'refuse', error: { sqlstate: '0A000' } });
  });
});
