import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import {
  editError,
  errorResponse,
  readBackendKey,
  readDataRow,
  readError,
  readParameterStatus,
  readSqlState,
  parameterStatus,
} from '../../../src/wire/backend-messages.ts';
import { ClientStream } from '../../../src/wire/client-stream.ts';
import {
  readBind,
  readExecute,
  readParameters,
  readParameterTypes,
  readParse,
  readStatementName,
} from '../../../src/wire/frontend-fields.ts';
import { FrontendWriter } from '../../../src/wire/frontend.ts';
import { ServerStream } from '../../../src/wire/server-stream.ts';
import { cancelRequest, readStartupPacket, startupMessage } from '../../../src/wire/startup-packet.ts';
import { withoutChannelBinding } from '../../../src/session/frontend/startup.ts';
import { PgError } from '../../../src/runtime/errors.ts';
import { ProtocolViolation } from '../../../src/wire/codes.ts';
import { cut, cuts, damaged, holds, refusedProperly } from '../../support/fuzz.ts';

const name = fc.string({ unit: fc.constantFrom('a', 'b', '"', "'", 'é', '€', ' ', '\\', '=', '-'), maxLength: 9 });
const value = fc.option(fc.uint8Array({ maxLength: 20 }).map((bytes) => Buffer.from(bytes)));

/** A client's messages, as this program itself writes them. */
const messages = fc
  .array(
    fc.oneof(
      name.map((sql) => new FrontendWriter().query(sql).take()),
      fc.tuple(name, name).map(([statement, sql]) => new FrontendWriter().parse(statement, sql).take()),
      fc.tuple(name, fc.array(value)).map(([statement, values]) => new FrontendWriter().bind(statement, values).take()),
      name.map((statement) => new FrontendWriter().closeStatement(statement).take()),
      fc.uint8Array({ maxLength: 60 }).map((data) => new FrontendWriter().copyData(Buffer.from(data)).take()),
      fc.constant(new FrontendWriter().execute().sync().take()),
    ),
    { maxLength: 8 },
  )
  .map((all) => Buffer.concat(all));

/**
 * Returns the messages that a ClientStream reads from these pieces, up to the first invalid length. CopyData may come
 * in parts.
 */
function exposed(pieces: readonly Buffer[]): string[] {
  const stream = new ClientStream(1000);
  const found: string[] = [];
  try {
    for (const piece of pieces) {
      stream.push(piece);
      for (let rest = stream.rest; stream.next(); rest = stream.rest) {
        const text = stream.bytes.toString('hex', stream.start, stream.end);
        if (rest > 0) found[found.length - 1] += text;
        else found.push(text);
      }
    }
  } catch (error) {
    expect(error).toEqual(new ProtocolViolation('invalid message length'));
    found.push('invalid');
  }
  return found;
}

describe('what clients send', () => {
  it('is cut into the same messages however it arrives', async () => {
    await holds(fc.tuple(fc.oneof(messages, damaged(messages)), cuts), ([bytes, places]) => {
      expect(exposed(cut(bytes, places))).toEqual(exposed([bytes]));
    });
  });

  it('allocates no memory for an unverified length', () => {
    const stream = new ClientStream();
    const before = process.memoryUsage();
    for (const type of 'QPBp') {
      stream.push(Buffer.from([type.charCodeAt(0), 0x3f, 0xff, 0xff, 0xff]));
      expect(stream.next()).toBe(false);
    }
    const after = process.memoryUsage();
    expect(after.arrayBuffers - before.arrayBuffers).toBeLessThan(2 ** 20);
  });

  it('yields its fields, or reports that they are missing', async () => {
    await holds(fc.tuple(name, name, fc.array(value)), ([statement, sql, values]) => {
      const parse = new FrontendWriter().parse(statement, sql).take();
      const fields = readParse(parse, 0, parse.length);
      expect(Buffer.from(fields?.name ?? '', 'latin1').toString()).toBe(statement);
      expect(parse.toString('utf8', fields?.textStart, fields?.textEnd)).toBe(sql);
      const bind = new FrontendWriter().bind(statement, values).take();
      expect(readParameters(bind)).toEqual(values.map((one) => ({ binary: false, value: one ?? undefined })));
    });
    await holds(damaged(messages), (bytes) => {
      const whole = Buffer.concat([bytes, Buffer.alloc(Math.max(0, 5 - bytes.length))]);
      for (const read of [readParse, readBind, readExecute, readStatementName])
        refusedProperly(() => read(whole, 0, whole.length));
      refusedProperly(() => readParameters(whole));
      refusedProperly(() => readParameterTypes(whole));
    });
  });
});

describe('a startup packet', () => {
  const parameters = fc.array(fc.tuple(name, name)).map((pairs) => {
    const latin1 = (text: string) => Buffer.from(text).toString('latin1');
    return new Map(pairs.filter(([key]) => key !== '').map(([key, text]) => [latin1(key), latin1(text)]));
  });
  const packets = fc.oneof(
    parameters.map((given) => startupMessage(196608, given)),
    fc.tuple(fc.integer(), fc.uint8Array({ minLength: 4, maxLength: 256 })).map(([pid, key]) => {
      return cancelRequest(pid, Buffer.from(key));
    }),
  );

  it('keeps its meaning when it is serialized again', async () => {
    await holds(parameters, (given) => {
      const bytes = startupMessage(196608, given);
      expect(readStartupPacket(bytes)).toEqual({
        packet: { type: 'startup', version: 196608, parameters: given },
        used: bytes.length,
      });
    });
  });

  it('is parsed, awaited if incomplete, or refused', async () => {
    await holds(damaged(packets), (bytes) => {
      const read = refusedProperly(() => readStartupPacket(bytes));
      if (read !== undefined) expect(read.used).toBeLessThanOrEqual(bytes.length);
    });
    await holds(fc.tuple(packets, fc.double({ min: 0, max: 1, maxExcluded: true, noNaN: true })), ([bytes, part]) => {
      expect(readStartupPacket(bytes.subarray(0, Math.floor(part * bytes.length)))).toBeUndefined();
    });
  });
});

describe('what the server sends', () => {
  const answers = fc
    .array(
      fc.oneof(
        fc
          .record({ M: name, D: fc.option(name, { nil: undefined }), H: fc.option(name, { nil: undefined }) })
          .map(({ M, D, H }) => errorResponse(new PgError('22012', M, { detail: D, hint: H }))),
        fc.tuple(name, name).map(([key, text]) => parameterStatus(key, text)),
        fc.uint8Array({ maxLength: 90 }).map((bytes) => {
          const row = Buffer.concat([Buffer.from('D\0\0\0\0'), bytes]);
          row.writeUInt32BE(row.length - 1, 1);
          return row;
        }),
      ),
      { maxLength: 8 },
    )
    .map((all) => Buffer.concat(all));

  function seen(pieces: readonly Buffer[]): { forwarded: string; looked: string[] } {
    const looked: string[] = [];
    const forwarded: Buffer[] = [];
    const stream = new ServerStream({
      stream: () => true,
      whole: (_type, message) => {
        looked.push(message.toString('hex'));
        return true;
      },
      forward: (bytes, start, end) => forwarded.push(Buffer.from(bytes.subarray(start, end))),
      wants: (type) => type === 0x45 || type === 0x53,
    });
    for (const piece of pieces) stream.push(piece);
    return { forwarded: Buffer.concat(forwarded).toString('hex'), looked };
  }

  it('passes through unchanged however it arrives', async () => {
    await holds(fc.tuple(answers, cuts), ([bytes, places]) => {
      const whole = seen([bytes]);
      expect(whole.forwarded).toBe(bytes.toString('hex'));
      expect(seen(cut(bytes, places))).toEqual(whole);
    });
  });

  it('is parsed as far as it is valid', async () => {
    await holds(damaged(answers), (bytes) => {
      for (const read of [readError, readSqlState, readParameterStatus, readBackendKey, readDataRow])
        refusedProperly(() => read(bytes));
      refusedProperly(() => editError(bytes, () => undefined, { H: 'x' }));
      refusedProperly(() => withoutChannelBinding(bytes));
    });
  });
});
