import { describe, expect, it } from 'vitest';
import { ClientStream } from '../../../src/wire/client-stream.ts';
import { ProtocolViolation } from '../../../src/wire/codes.ts';
import { ServerStream } from '../../../src/wire/server-stream.ts';

function message(type: string, body: string | Buffer): Buffer {
  const bytes = Buffer.from(body);
  const head = Buffer.alloc(5);
  head.write(type, 'latin1');
  head.writeUInt32BE(bytes.length + 4, 1);
  return Buffer.concat([head, bytes]);
}

/** Yields every pair of offsets that splits `length` bytes into three parts. */
function* cuts(length: number): Generator<[number, number]> {
  for (let a = 0; a <= length; a++) for (let b = a; b <= length; b++) yield [a, b];
}

describe('the stream from a client', () => {
  const messages = [message('Q', 'select 1\0'), message('S', ''), message('P', '\0insert\0\0\0'), message('X', '')];
  const all = Buffer.concat(messages);

  function read(stream: ClientStream): string[] {
    const seen: string[] = [];
    while (stream.next()) seen.push(stream.bytes.toString('latin1', stream.start, stream.end));
    return seen;
  }

  it('yields the same messages however the bytes are split', () => {
    for (const [a, b] of cuts(all.length)) {
      const stream = new ClientStream();
      const seen: string[] = [];
      for (const chunk of [all.subarray(0, a), all.subarray(a, b), all.subarray(b)]) {
        stream.push(chunk);
        seen.push(...read(stream));
      }
      expect(seen).toEqual(messages.map((bytes) => bytes.toString('latin1')));
      expect(stream.buffered).toBe(0);
    }
  });

  it('yields CopyData in parts as it arrives', () => {
    const data = Buffer.concat([message('d', 'x'.repeat(20)), message('c', '')]);
    for (const [a, b] of cuts(data.length)) {
      const stream = new ClientStream();
      let bytes = '';
      for (const chunk of [data.subarray(0, a), data.subarray(a, b), data.subarray(b)]) {
        stream.push(chunk);
        while (stream.peek() !== undefined && stream.next())
          bytes += stream.bytes.toString('latin1', stream.start, stream.end);
        // The stream buffers at most an incomplete header.
        expect(stream.buffered).toBeLessThan(5);
      }
      expect(bytes).toBe(data.toString('latin1'));
    }
  });

  it('drops the rest of a message, however the bytes are cut', () => {
    const data = Buffer.concat([message('d', 'x'.repeat(20)), message('Q', 'select 1\0'), message('X', '')]);
    for (const [a, b] of cuts(data.length)) {
      const stream = new ClientStream();
      const seen: string[] = [];
      for (const chunk of [data.subarray(0, a), data.subarray(a, b), data.subarray(b)]) {
        stream.push(chunk);
        while (stream.next()) {
          if (String.fromCharCode(stream.type) === 'd') stream.dropRest();
          else seen.push(stream.bytes.toString('latin1', stream.start, stream.end));
          expect(stream.rest).toBe(0);
        }
      }
      expect(seen).toEqual([message('Q', 'select 1\0'), message('X', '')].map((bytes) => bytes.toString('latin1')));
    }
  });

  it('inserts a message directly after one whose remainder is dropped', () => {
    const stream = new ClientStream();
    const data = message('d', 'x'.repeat(20));
    stream.push(data.subarray(0, 10));
    expect(stream.next()).toBe(true);
    stream.push(data.subarray(10, 15));
    stream.dropRest();
    stream.unshift(messages[0]);
    stream.push(Buffer.concat([data.subarray(15), messages[3]]));
    expect(read(stream).map((text) => text[0])).toEqual(['Q', 'X']);
  });

  it('peeks without consuming, and can push a message back', () => {
    const stream = new ClientStream();
    stream.push(all.subarray(0, all.length - 1));
    const types: string[] = [];
    expect(stream.lookAhead((type) => types.push(String.fromCharCode(type)) > 5)).toBe(false);
    expect(types).toEqual(['Q', 'S', 'P']);
    expect(stream.next()).toBe(true);
    stream.unshift(messages[3]);
    stream.push(all.subarray(all.length - 1));
    expect(read(stream).map((text) => text[0])).toEqual(['X', 'S', 'P', 'X']);
  });

  it('does not concatenate a long message before it is complete', () => {
    const stream = new ClientStream();
    const long = message('Q', 'x'.repeat(1 << 20));
    for (let at = 0; at < long.length; at += 1000) {
      expect(stream.next()).toBe(false);
      stream.push(long.subarray(at, at + 1000));
    }
    expect(stream.next()).toBe(true);
    expect(stream.end - stream.start).toBe(long.length);
  });

  it('does not copy a long message to look at those behind it', () => {
    const stream = new ClientStream();
    const long = message('P', 'x'.repeat(1 << 20));
    for (const piece of [long.subarray(0, -1), long.subarray(-1), messages[1]]) {
      stream.push(piece);
      stream.peek();
    }
    const { buffer } = stream.bytes;
    expect(stream.lookAhead((type) => type === messages[1][0])).toBe(true);
    expect(stream.bytes.buffer === buffer).toBe(true);
    expect(stream.next()).toBe(true);
    stream.push(messages[3]);
    expect(read(stream).map((text) => text[0])).toEqual(['S', 'X']);
  });

  it('refuses invalid message lengths', () => {
    for (const length of [0, 3, 0x40000001]) {
      const stream = new ClientStream();
      const bytes = message('Q', '');
      bytes.writeUInt32BE(length, 1);
      stream.push(bytes);
      expect(() => stream.next()).toThrow(ProtocolViolation);
    }
  });
});

describe('the stream from the server', () => {
  const all = Buffer.concat([
    message('T', 'rows'),
    message('D', 'one'),
    message('D', 'two'),
    message('D', 'three'),
    message('t', 'dropped'),
    message('C', 'SELECT 2\0'),
    message('Z', 'I'),
  ]);

  it('forwards, drops and hands over whole messages however the bytes are cut', () => {
    for (const [a, b] of cuts(all.length)) {
      const out: Buffer[] = [];
      const whole: string[] = [];
      const stream = new ServerStream({
        wants: (type) => type === 0x43 || type === 0x5a,
        stream: (type) => type !== 0x74,
        whole: (_type, bytes) => {
          whole.push(bytes.toString('latin1', 5));
          return bytes[0] === 0x5a;
        },
        forward: (bytes, start, end) => out.push(Buffer.from(bytes.subarray(start, end))),
      });
      for (const chunk of [all.subarray(0, a), all.subarray(a, b), all.subarray(b)]) stream.push(chunk);
      expect(whole).toEqual(['SELECT 2\0', 'I']);
      const rows = ['one', 'two', 'three'].map((text) => message('D', text));
      expect(Buffer.concat(out).equals(Buffer.concat([message('T', 'rows'), ...rows, message('Z', 'I')]))).toBe(true);
    }
  });

  it('holds back a message and all later ones until it is resumed, although the chunks are overwritten', () => {
    for (const [a, b] of cuts(all.length)) {
      const out: Buffer[] = [];
      const stream = new ServerStream({
        wants: (type) => type === 0x74 || type === 0x5a,
        holds: () => true,
        stream: () => true,
        whole: () => true,
        forward: (bytes, start, end) => out.push(Buffer.from(bytes.subarray(start, end))),
      });
      for (const chunk of [all.subarray(0, a), all.subarray(a, b), all.subarray(b)].map((one) => Buffer.from(one))) {
        stream.push(chunk);
        chunk.fill(0);
      }
      for (const end of [all.indexOf(message('t', 'dropped')), all.length - 6, all.length]) {
        expect([Buffer.concat(out).equals(all.subarray(0, end)), stream.isHeld]).toEqual([true, end < all.length]);
        stream.resume();
      }
    }
  });
});
