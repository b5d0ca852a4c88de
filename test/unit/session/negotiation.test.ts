import { once } from 'node:events';
import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { describe, expect, it } from 'vitest';
import { receiveStartup } from '../../../src/session/frontend/negotiation.ts';
import { cancelRequest, startupMessage } from '../../../src/wire/startup-packet.ts';
import { cut, cuts, holds } from '../../support/fuzz.ts';
import { checkedHeader, rawHeader, textHeader } from '../../support/proxy-headers.ts';

const BALANCER = '198.51.100.9';
const STARTUP = startupMessage(0x30000, new Map([['user', 'ann']]));
const HEADER = textHeader('192.0.2.1');

/** Feeds the chunks to a fake socket, where null ends the input. Returns the accepted addresses and the refusals. */
async function receive(ends: Partial<Socket>, chunks: (Buffer | null)[], timeout = 60_000): Promise<string[]> {
  const stream = new Duplex({ allowHalfOpen: false, read: () => undefined, write: (_, __, done) => done() });
  const socket = Object.assign(stream, ends, { bytesRead: chunks[0]?.length ?? 0 }) as Socket;
  const seen: string[] = [];
  const settings = { secure: undefined, timeout, balancers: [BALANCER, '127.0.0.2'] };
  receiveStartup(socket, { ...settings, onRefusal: ({ reason }) => seen.push(reason) }, ({ address = '[local]' }) => {
    seen.push(address);
    socket.destroy();
  });
  for (const chunk of chunks) socket.push(chunk);
  await once(socket, 'close');
  return seen;
}

const from = (remoteAddress: string | undefined, ...chunks: Buffer[]): Promise<string[]> =>
  receive({ remoteAddress }, [...chunks, null]);

describe("a new connection's address", () => {
  it.each([
    [BALANCER, '2001:DB8:0:0:0:0:0:01', '2001:db8::1'],
    [`::ffff:${BALANCER}`, '0:0:0:0:0:FFFF:C000:0201', '192.0.2.1'],
    [BALANCER, '127.0.0.1', BALANCER],
    [BALANCER, '127.9.9.9', BALANCER],
    [BALANCER, '0::01', BALANCER],
    [BALANCER, '::ffff:7f00:1', BALANCER],
    ['::ffff:127.0.0.2', '127.0.0.1', '127.0.0.1'],
    [BALANCER, '0.0.0.0', 'no_address'],
    [BALANCER, '::', 'no_address'],
    [BALANCER, 'fe80::1', 'no_address'],
    ['198.51.100.8', '192.0.2.1', 'unexpected_header'],
    [undefined, '192.0.2.1', 'unexpected_header'],
  ])('from %s with a header for %s: %s', async (peer, source, expected) => {
    expect(await from(peer, textHeader(source), STARTUP)).toEqual([expected]);
  });

  it('does not depend on how the input is split', () =>
    holds(cuts, async (at) => {
      for (const header of [HEADER, checkedHeader(Buffer.of(192, 0, 2, 1))]) {
        expect(await from(BALANCER, ...cut(Buffer.concat([header, STARTUP]), at))).toEqual(['192.0.2.1']);
        const twice = Buffer.concat([textHeader(BALANCER), header, STARTUP]);
        expect(await from(BALANCER, ...cut(twice, at))).toEqual(['unexpected_header']);
      }
    }));

  it("is the socket's only for others than load balancers", async () => {
    expect(await from('192.0.2.1', STARTUP)).toEqual(['192.0.2.1']);
    expect(await from(undefined, STARTUP)).toEqual(['[local]']);
    expect(await from(BALANCER, STARTUP)).toEqual(['missing_header']);
    expect(await from(BALANCER, cancelRequest(1, Buffer.alloc(4)))).toEqual(['missing_header']);
  });

  it('cannot be supplied after an SSLRequest', async () => {
    expect(await from(BALANCER, Buffer.from('0000000804d2162f', 'hex'), HEADER, STARTUP)).toEqual([
      'unexpected_header',
    ]);
  });

  it('is not needed for a health check that only connects', async () => {
    expect(await from(BALANCER)).toEqual([]);
    expect(await from(BALANCER, rawHeader(0x20, 0))).toEqual([]);
  });

  it('is refused once if the header is invalid, truncated or too slow', async () => {
    expect(await from(BALANCER, textHeader('x'), HEADER, STARTUP)).toEqual(['malformed_header']);
    expect(await from(BALANCER, HEADER.subarray(0, 9))).toEqual(['malformed_header']);
    expect(await receive({ remoteAddress: BALANCER }, [HEADER.subarray(0, 9)], 1)).toEqual(['malformed_header']);
  });

  it('is not [local] for a TCP connection that was reset', async () => {
    expect(await receive({ localAddress: '127.0.0.1' }, [STARTUP, null])).toEqual([]);
  });
});
