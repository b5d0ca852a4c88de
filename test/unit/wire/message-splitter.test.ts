import { expect, it } from 'vitest';
import { MessageSplitter } from '../../../src/wire/message-splitter.ts';
import { send } from '../../postgres/session/session-raw.ts';

const MESSAGES = [send.sync(), send.query('x'.repeat(40)), send.query('short'), send.flush()];
const BYTES = Buffer.concat(MESSAGES);

it('splits only long messages, wherever the chunks end', () => {
  for (let size = 1; size <= BYTES.length; size++) {
    const splitter = new MessageSplitter(16);
    const found: Buffer[][] = [];
    for (let at = 0; at < BYTES.length; at += size)
      for (const { bytes, isFirst, isLast } of splitter.push(BYTES.subarray(at, at + size))) {
        if (isFirst) found.push([]);
        found.at(-1)!.push(bytes);
        expect(!isFirst || isLast || bytes.length >= 16).toBe(true);
        expect(splitter.buffered).toBeLessThan(16);
      }
    expect(found.map((pieces) => Buffer.concat(pieces))).toEqual(MESSAGES);
  }
});
