import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { checksumRecord, ChecksumVerifier, type ExpectedChanges } from '../../../src/commit/checksum.ts';
import { TransactionRecords, type RecordsMark } from '../../../src/replication/decode/transaction-records.ts';
import * as m from '../replication/messages.ts';

const MISMATCH = 'checksum verification failed';

/** A number inserts a row of that size. */
type Step = number | 'savepoint' | 'rollback';

/** Returns what the spool has after a decoder has taken these steps. */
function decode(gid: string, steps: readonly Step[] = [10, 20]): Buffer {
  let spooled = Buffer.alloc(0);
  const records = new TransactionRecords((bytes) => (spooled = Buffer.concat([spooled, bytes])));
  const add = (message: Buffer): void => records.add(message, 0, message.length);
  const savepoints: RecordsMark[] = [];
  records.begin(true);
  add(m.relation(1, 'public', 't', [{ name: 'a', key: true }]));
  for (const [i, step] of steps.entries()) {
    if (step === 'savepoint') savepoints.push(records.mark);
    else if (step !== 'rollback') add(m.insert(1, [Buffer.alloc(step, i)]));
    else if (savepoints.length > 0) spooled = spooled.subarray(0, records.rewindTo(savepoints.pop()!));
  }
  records.end();
  return Buffer.concat([spooled, checksumRecord(gid, records.checksum)]);
}

function verify(pieces: readonly Buffer[], expected: Partial<ExpectedChanges> = {}): ChecksumVerifier {
  const verifier = new ChecksumVerifier({ gid: 'a', members: undefined, isRequired: true, ...expected });
  for (const piece of pieces) verifier.push(piece);
  verifier.finish();
  return verifier;
}

function cut(bytes: Buffer, places: readonly number[]): Buffer[] {
  const starts = [0, ...places.map((at) => at % bytes.length).sort((a, b) => a - b)];
  return starts.map((start, i) => bytes.subarray(start, starts.at(i + 1)));
}

const steps = fc.array(fc.oneof(fc.nat(40), fc.constantFrom<Step>(40_000, 1_100_000, 'savepoint', 'rollback')));
const piecesOfOne = fc.tuple(steps, fc.array(fc.nat())).map(([all, places]) => cut(decode('a', all), places));

describe('the checksum of a transaction', () => {
  it('matches after any savepoints, in any pieces', async () => {
    await fc.assert(
      fc.property(piecesOfOne, (pieces) => {
        expect(() => verify(pieces)).not.toThrow();
      }),
    );
  });

  it('matches byte by byte, with empty pieces in between', () => {
    const pieces = [...decode('a')].flatMap((byte) => [Buffer.of(byte), Buffer.alloc(0)]);
    expect(() => verify(pieces)).not.toThrow();
  });

  it.each([
    ['dropped', 0],
    ['repeated', 2],
  ])('fails if any piece is %s', async (_name, copies) => {
    await fc.assert(
      fc.property(piecesOfOne, fc.nat(), (all, choice) => {
        const pieces = all.filter(({ length }) => length > 0);
        const at = choice % pieces.length;
        expect(() => verify(pieces.toSpliced(at, 1, ...Array<Buffer>(copies).fill(pieces[at])))).toThrow(MISMATCH);
      }),
    );
  });

  it('fails if any byte is altered, or any end is missing', () => {
    const bytes = decode('a');
    for (let at = 0; at < bytes.length; at++) {
      expect(() => verify([Buffer.from(bytes.with(at, bytes[at] ^ 1))])).toThrow(MISMATCH);
      expect(() => verify([bytes.subarray(0, at)])).toThrow(MISMATCH);
    }
  });

  it('fails for the complete changes of another transaction', () => {
    expect(() => verify([decode('b')])).toThrow(MISMATCH);
  });

  it('fails unless the replay has taken every record once', () => {
    const verifier = verify([decode('a')]);
    expect(() => verifier.confirmReplayed(4)).not.toThrow();
    for (const records of [3, 5]) expect(() => verifier.confirmReplayed(records)).toThrow(MISMATCH);
  });

  it('may be absent while nodes are upgraded, but not wrong', () => {
    const row = m.record(m.insert(1, ['x']));
    expect(() => verify([row], { isRequired: false }).confirmReplayed(1)).not.toThrow();
    expect(() => verify([row, decode('a')], { isRequired: false })).toThrow(MISMATCH);
    expect(() => verify([decode('a'), row], { isRequired: false })).toThrow(MISMATCH);
  });
});

describe('the checksums of a group of a, b and c', () => {
  const arrives = (gids: string) => () =>
    verify([Buffer.concat(gids.split(' ').map((gid) => decode(gid)))], { gid: 'group', members: ['a', 'b', 'c'] });

  it.each(['a b c', 'c a b', 'group'])('match for %s', (gids) => expect(arrives(gids)).not.toThrow());

  it.each(['a b', 'a b b', 'a b c c', 'a b d', 'group a'])('fail for %s', (gids) => {
    expect(arrives(gids)).toThrow(MISMATCH);
  });
});
