import { PgError } from '../../runtime/errors.ts';
import { split } from './split.ts';
import { Words } from './words.ts';

/** The bytes at the start of a text that are searched for a statement with a specific error. */
const MAX_SEARCHED = 64 * 1024;

/** Statements of PostgreSQL 19. Each pattern is matched against a statement's tokens, separated by spaces. */
const REFUSED: readonly (readonly [pattern: RegExp, subject: string, hint: string])[] = [
  [/^repack\b/, 'REPACK', 'Use VACUUM FULL or CLUSTER, which run on every node.'],
  [
    /^wait for\b/,
    'WAIT FOR LSN',
    'Each node has its own WAL. Set multimaster.read_after to the result of multimaster.token().',
  ],
  [
    /^(?:create|alter) publication .* all sequences\b|^alter subscription \S+ refresh sequences\b/,
    'logical replication of sequences',
    'Copy the values of the sequences with pg_dump or setval().',
  ],
  [
    /^(?:create|alter) publication .* except \(|^alter publication \S+ set all tables\b/,
    'EXCEPT or SET ALL TABLES for a publication',
    'List the tables or schemas, or create another publication FOR ALL TABLES.',
  ],
  [
    /^(?:create|alter) subscription \S+ server\b|^(?:create|alter) foreign data wrapper \S+ (?:.* )?connection\b/,
    'a subscription through a foreign server',
    'Give the subscription a connection string with CONNECTION.',
  ],
  [
    /^(?:create|alter) .* set \S+ (?:\. \S+ )?(?:to|=) null\b/,
    'NULL as the stored value of a parameter',
    'Specify a value, or use RESET.',
  ],
];

const UNKNOWN = new PgError('0A000', 'the proxy could not parse the query', {
  hint: 'Use the syntax of PostgreSQL 18, and send the statements one by one.',
});

/**
 * Returns the error for a text that the proxy's parser rejects and the server accepts. Such a text never runs, because
 * it might commit, or change only this node.
 */
export function refusalOfUnparsed(text: Buffer): PgError {
  for (const { start, end } of split(text, 0, Math.min(text.length, MAX_SEARCHED))) {
    const tokens: string[] = [];
    for (const words = new Words(text, start, end); words.next();)
      tokens.push(
        words.kind === 'word' || words.kind === 'sign' ? text.toString('latin1', words.start, words.end) : '?',
      );
    const statement = tokens.join(' ').toLowerCase();
    const [, subject, hint] = REFUSED.find(([pattern]) => pattern.test(statement)) ?? [];
    if (subject !== undefined)
      return new PgError('0A000', `${subject} is not supported in a coordinated database`, { hint });
  }
  return UNKNOWN;
}
