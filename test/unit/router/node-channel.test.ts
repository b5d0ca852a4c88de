import { expect, it } from 'vitest';
import { NodeChannel } from '../../../src/router/core/node-channel.ts';
import { asPiece, MessageSplitter } from '../../../src/wire/message-splitter.ts';
import { ACKNOWLEDGMENT, INPUT_WINDOW } from '../../../src/wire/router-messages.ts';
import { send } from '../../postgres/session/session-raw.ts';

/** Four of these fill the window exactly. */
const QUARTER = send.copyData(Buffer.alloc(INPUT_WINDOW / 4 - 5));
const quartersOf = (channel: NodeChannel) => Buffer.concat(channel.takeOutput()).length / QUARTER.length;

function withEightQuarters(): NodeChannel {
  const channel = new NodeChannel([]);
  for (let count = 0; count < 8; count++) channel.send(asPiece(QUARTER));
  return channel;
}

it('a router sends one message beyond its window, and the others as it gets credit', () => {
  const channel = withEightQuarters();
  expect([quartersOf(channel), channel.hasBacklog]).toEqual([5, true]);
  channel.addCredit(QUARTER.length);
  expect(quartersOf(channel)).toBe(1);
  channel.addCredit(INPUT_WINDOW);
  expect([quartersOf(channel), channel.hasBacklog]).toEqual([2, false]);
});

it('an acknowledgment overtakes the messages that wait for credit', () => {
  const channel = withEightQuarters();
  channel.takeOutput();
  channel.sendUrgent(ACKNOWLEDGMENT);
  expect(channel.takeOutput()).toEqual([ACKNOWLEDGMENT]);
});

it('a long message is sent to its end without credit, and an acknowledgment follows it', () => {
  const channel = new NodeChannel([]);
  const message = send.copyData(Buffer.alloc(2 * INPUT_WINDOW));
  const splitter = new MessageSplitter(1024);
  channel.send(splitter.push(message.subarray(0, -1))[0]);
  channel.sendUrgent(ACKNOWLEDGMENT);
  channel.send(splitter.push(message.subarray(-1))[0]);
  expect(channel.takeOutput().map(({ length }) => length)).toEqual([message.length - 1, 1, ACKNOWLEDGMENT.length]);
});
