import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { MessageFilter } from '../../../src/wire/message-filter.ts';
import { holds } from '../../support/fuzz.ts';

const HEAD = 12;

function message(type: number, body: Uint8Array): Buffer {
  const bytes = Buffer.concat([Buffer.from([type, 0, 0, 0, 0]), body]);
  bytes.writeInt32BE(bytes.length - 1, 1);
  return bytes;
}

it('forwards exactly the selected messages, however they are split', async () => {
  const messages = fc.array(fc.tuple(fc.constantFrom(0, 1), fc.uint8Array({ maxLength: 30 })));
  await holds(fc.tuple(messages, fc.array(fc.nat(200))), async ([drawn, places]) => {
    const all = drawn.map(([type, body]) => message(type, body));
    const bytes = Buffer.concat(all);
    const cuts = [0, ...places.toSorted((a, b) => a - b)];
    const heads: Buffer[] = [];
    const filter = new MessageFilter(
      () => HEAD,
      (head) => heads.push(head) > 0 && head[0] === 1,
    );
    const passed = await buffer(Readable.from(cuts.map((from, i) => bytes.subarray(from, cuts[i + 1]))).pipe(filter));
    expect(passed).toEqual(Buffer.concat(all.filter(([type]) => type === 1)));
    expect(heads).toEqual(all.map((one) => one.subarray(0, HEAD)));
  });
});

it('fails on an invalid message length', async () => {
  const filter = new MessageFilter(
    () => HEAD,
    () => true,
  );
  await expect(buffer(filter.end(Buffer.from([1, 0, 0, 0, 3])))).rejects.toThrow('invalid length');
});
