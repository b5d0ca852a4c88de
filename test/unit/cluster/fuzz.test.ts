import { once } from 'node:events';
import { createServer, connect, type AddressInfo, type Socket } from 'node:net';
import * as fc from 'fast-check';
import { Packr } from 'msgpackr';
import { afterEach, describe, expect, it } from 'vitest';
import { FrameReader } from '../../../src/cluster/links/frames.ts';
import { greet, receive, type Hello } from '../../../src/cluster/links/handshake.ts';
import { assertReadable } from '../../../src/cluster/links/readable.ts';
import type { BulkMessage, PeerMessage } from '../../../src/cluster/messages.ts';
import { epoch, logIndex, nodeId, type Gid } from '../../../src/runtime/ids.ts';
import { cut, cuts, damaged, expectOwnWords, holds, refusedProperly } from '../../support/fuzz.ts';
import { HEARTBEAT } from '../../support/heartbeat.ts';

const gid = 'pgmm:test:1:2:3:4' as Gid;
const [index, one, two] = [logIndex(7), nodeId(1), nodeId(2)];
const entry = { index, term: 3, payload: new Uint8Array([1, 2]) };
const commit = { type: 'commit', gid, database: 'postgres', time: 1, dependsOn: index, notify: false } as const;
const lock = { node: one, epoch: epoch(2), session: 1, request: 1 };

/** One sample of each kind of control message. */
const CONTROL: readonly PeerMessage[] = [
  { t: 'raft', m: { type: 'append', term: 3, prevIndex: 6, prevTerm: 3, entries: [entry], commit: 6 } },
  { t: 'raft', m: { type: 'snapshot', term: 3, snapshot: { index, term: 3, state: new Uint8Array(2) } } },
  { t: 'raft', m: { type: 'vote', term: 3, lastIndex: 6, lastTerm: 3, transfer: false } },
  { t: 'raft', m: { type: 'learner', term: 3, memory: 'm', reply: { type: 'appendAccepted', term: 3, match: 6 } } },
  { t: 'beat', ...HEARTBEAT, clock: 1.5, committed: index, epoch: epoch(2), needed: undefined },
  { t: 'announce', gid, members: undefined, database: 'postgres', dependsOn: index, data: new Uint8Array(3) },
  { t: 'fetch', gid, offset: 0, limit: 1000 },
  { t: 'vote', gid, epoch: epoch(2), error: undefined },
  { t: 'vote', gid, epoch: epoch(2), error: { sqlstate: '23505', message: 'no', fields: { t: 'x' } } },
  { t: 'progress', gid },
  { t: 'not-active', gid, asOf: index },
  { t: 'ask', gids: [gid] },
  { t: 'contend', loser: gid, winner: gid, table: undefined },
  { t: 'propose', term: 3, command: commit, votes: [[two, epoch(5)]], asOf: index },
  ...[
    { type: 'admit', node: one, previous: epoch(0), time: 1 } as const,
    { type: 'exclude', node: one, epoch: epoch(2), reason: 'why', time: 1, slow: true } as const,
    { type: 'voter', node: one, memory: 'm', time: 1 } as const,
    { type: 'lock', ...lock, lock: 'postgres:5', shared: false, wait: true } as const,
    { type: 'unlock', ...lock, locks: [['postgres:5', true]] } as const,
    { type: 'unlock', ...lock, locks: undefined } as const,
    { type: 'lock-waits', ...lock, blocks: [2] } as const,
    { type: 'upgrade', version: 2 } as const,
    { type: 'park', gid, database: 'd', time: 1, name: 'x', owner: 'o', isSerializable: false } as const,
    { type: 'rollback', gid, finishedBy: one } as const,
    { type: 'free-locks', node: one, epoch: epoch(2) } as const,
    { type: 'serializable-home', node: one, epoch: epoch(2) } as const,
  ].map((command) => ({ t: 'propose', term: 3, command, votes: [], asOf: index }) as const),
  { t: 'rejected', term: 3, command: commit, reason: { type: 'votes-missing', nodes: [two] } },
  { t: 'suspect', node: one, epoch: epoch(2), reason: 'why', slow: false },
  { t: 'committed', index },
  { t: 'memories', known: [[one, 'm']] },
  { t: 'memory', asker: 'm', memory: { name: 'n', counts: true, founders: null }, confirmed: [[one, 'm']] },
  { t: 'secrets', reports: ['r'] },
  { t: 'let-in', memory: 'm' },
  { t: 'read-index', id: 1 },
  { t: 'read-index-is', id: 1, index: undefined },
  { t: 'outcome', id: 1, gid },
  { t: 'outcome-is', id: 1, outcome: 'committed' },
  { t: 'want-block', id: 1, database: 'postgres', sequence: 'public.s' },
  { t: 'block-answer', id: 1, isDone: true },
  { t: 'history', id: 1, database: 'postgres', after: index, limit: 5, headersOnly: false },
  { t: 'clone', id: 1, from: 0, limit: 5 },
];
const BULK: readonly BulkMessage[] = [
  { gid, offset: 0, bytes: new Uint8Array(4), last: true },
  { id: 1, clone: new Uint8Array(4), end: true, total: 4 },
  { id: 1, pieces: [{ index, offset: 0, bytes: new Uint8Array(4), last: true, gid, time: 3 }], end: false },
];
const KINDS = [
  ['control', CONTROL],
  ['bulk', BULK],
] as const;

const frame = (body: Buffer): Buffer => {
  const length = Buffer.alloc(4);
  length.writeUInt32BE(body.length);
  return Buffer.concat([length, body]);
};

describe('messages of peers', () => {
  it.each(KINDS)('of each kind are accepted on a %s connection', (kind, messages) => {
    const [packr, unpackr] = [new Packr({ sequential: true }), new Packr({ sequential: true })];
    for (const message of messages) assertReadable(kind, unpackr.unpack(packr.pack(message)));
  });

  it('of later versions are accepted, including additional fields', () => {
    assertReadable('control', { t: 'something new' });
    assertReadable('control', { t: 'committed', index, more: {} });
    assertReadable('control', { t: 'constructor' });
    assertReadable('control', { t: 'raft', m: { type: 'new', term: 3 } });
    assertReadable('control', { t: 'rejected', term: 3, command: { ...commit, more: 1 }, reason: { type: 'new' } });
  });

  it.each([
    ['m.match', { t: 'raft', m: { type: 'appendAccepted', term: 3 } }],
    ['command.type', { t: 'propose', term: 3, command: { type: 'new' }, votes: [], asOf: index }],
  ])('are refused with the path of the invalid field %s', (path, message) => {
    expect(() => assertReadable('control', message)).toThrow(path);
  });

  it.each(KINDS)('are refused if a required field is invalid, on a %s connection', (kind, messages) => {
    const required = ['gid', 'term', 'command', 'index', 'm', 'epoch', 'votes', 'known', 'memory', 'bytes', 'pieces'];
    for (const message of messages) {
      const fields = Object.keys(message).filter((field) => required.includes(field));
      for (const field of fields) {
        for (const wrong of [null, {}, -1, NaN, [null]])
          expect(() => assertReadable(kind, { ...message, [field]: wrong }), JSON.stringify(message)).toThrow(field);
      }
    }
    for (const none of [null, undefined, 7, 'beat', [], true, {}])
      expect(() => assertReadable(kind, none)).toThrow('could not read a message');
  });

  it('are reassembled from frames however the bytes are split', async () => {
    const read = (pieces: readonly Buffer[]): string[] => {
      const found: string[] = [];
      const reader = new FrameReader((body) => found.push(body.toString('hex')));
      try {
        for (const piece of pieces) reader.push(piece);
      } catch (error) {
        expectOwnWords(error);
        found.push('unreadable');
      }
      return found;
    };
    const frames = fc
      .array(fc.uint8Array({ maxLength: 40 }))
      .map((bodies) => Buffer.concat(bodies.map((body) => frame(Buffer.from(body)))));
    await holds(fc.tuple(fc.oneof(frames, damaged(frames)), cuts), ([bytes, places]) => {
      expect(read(cut(bytes, places))).toEqual(read([bytes]));
    });
  });

  it('are refused with a clear error if they are damaged', async () => {
    const packed = fc.constantFrom(...CONTROL).map((message) => Buffer.from(new Packr().pack(message)));
    await holds(damaged(packed), (bytes) => {
      let message: unknown;
      try {
        message = new Packr().unpack(bytes);
      } catch {
        return; // The peer link reports bytes that cannot be unpacked.
      }
      refusedProperly(() => assertReadable('control', message));
    });
  });
});

describe('a handshake', () => {
  const open: { destroy(): void }[] = [];
  const server = createServer();
  afterEach(() => open.splice(0).forEach((socket) => socket.destroy()));

  async function pair(): Promise<[dialler: Socket, acceptor: Socket]> {
    if (!server.listening) await once(server.listen(0, '127.0.0.1').unref(), 'listening');
    const accepted = once(server, 'connection') as Promise<[Socket]>;
    const dialler = connect((server.address() as AddressInfo).port, '127.0.0.1');
    const [acceptor] = await accepted;
    for (const socket of [dialler, acceptor]) socket.on('error', () => undefined);
    open.push(dialler, acceptor);
    return [dialler, acceptor];
  }

  const hello: Hello = { protocol: 1, cluster: 'test', node: 1, to: 2, kind: 'control', nonce: '00' };
  const lines = fc.oneof(
    fc.json(),
    fc
      .constantFrom(...Object.keys(hello))
      .chain((field) => fc.jsonValue().map((value) => JSON.stringify({ ...hello, [field]: value }))),
    fc.constant(`${JSON.stringify(hello)}\n{"proof":"${'é'.repeat(64)}"}`),
    fc.constant(`${JSON.stringify(hello)}\nnull`),
  );

  it('fails with the reason if it is malformed', async () => {
    await holds(damaged(lines.map((line) => Buffer.from(`${line}\n`))), async (bytes) => {
      const [dialler, acceptor] = await pair();
      dialler.end(bytes);
      const heard = receive(
        acceptor,
        'secret',
        () => undefined,
        () => () => undefined,
      );
      expectOwnWords(await heard.catch((error: unknown) => error));
      acceptor.destroy();
    });
  });

  it('is aborted by the connecting node if the answer is malformed', async () => {
    await holds(damaged(fc.json().map((line) => Buffer.from(`${line}\n`))), async (bytes) => {
      const [dialler, acceptor] = await pair();
      acceptor.end(bytes);
      const identity = { cluster: 'test', node: 1, to: 2, kind: 'control' } as const;
      const greeted = greet(dialler, 'secret', identity, () => ({ name: 'a', last: index }));
      expectOwnWords(await greeted.catch((error: unknown) => error));
      dialler.destroy();
    });
  });
});
