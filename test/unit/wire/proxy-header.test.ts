import { isIP } from 'node:net';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { crc32c } from '../../../src/runtime/crc32c.ts';
import { ProtocolViolation } from '../../../src/wire/codes.ts';
import { readProxyHeader } from '../../../src/wire/proxy-header.ts';
import { damaged, holds, refusedProperly } from '../../support/fuzz.ts';
import { binaryHeader, checkedHeader, rawHeader, textHeader, tlv } from '../../support/proxy-headers.ts';

const CLIENT = Buffer.of(192, 0, 2, 1);

const byte = fc.oneof(fc.constant(0), fc.nat(255));
const addresses = fc
  .constantFrom(4, 16)
  .chain((length) => fc.array(byte, { minLength: length, maxLength: length }))
  .map((bytes) => Buffer.from(bytes));
const fields = fc.array(fc.tuple(fc.integer({ min: 4, max: 255 }), fc.uint8Array()).map((field) => tlv(...field)));
const spelled = (address: Buffer): string =>
  address.length === 4 ? address.join('.') : address.toString('hex').toUpperCase().match(/..../g)!.join(':');
const headers = fc
  .tuple(
    addresses,
    fields,
    fc.constantFrom<(address: Buffer, ...fields: Buffer[]) => Buffer>(binaryHeader, checkedHeader, (address: Buffer) =>
      textHeader(spelled(address)),
    ),
  )
  .map(([address, more, build]) => ({ address, header: build(address, ...more) }));

/** Normalizes an address with the URL parser, which shares no code with the header's parser. */
const normal = (address: string): string => (address.includes(':') ? new URL(`x://[${address}]`).host : address);

describe('a PROXY protocol header', () => {
  it('yields its source and length, whatever follows', () =>
    holds(fc.tuple(headers, fc.uint8Array()), ([{ address, header }, rest]) => {
      const { source, used } = readProxyHeader(Buffer.concat([header, rest]))!;
      expect([normal(source!), used]).toEqual([normal(spelled(address)), header.length]);
      expect(source).toBe(readProxyHeader(binaryHeader(address))?.source);
    }));

  it('is incomplete until its last byte', () =>
    holds(headers, ({ header }) => {
      expect([...header.keys()].filter((end) => readProxyHeader(header.subarray(0, end)) !== undefined)).toEqual([]);
    }));

  it('is refused properly after damage, or yields a valid address from its own bytes', () =>
    holds(damaged(headers.map(({ header }) => header)), (bytes) => {
      const header = refusedProperly(() => readProxyHeader(bytes));
      if (header === undefined) return;
      expect(header.used).toBeLessThanOrEqual(bytes.length);
      expect(readProxyHeader(bytes.subarray(0, header.used))).toEqual(header);
      if (header.source !== undefined) expect(isIP(header.source)).not.toBe(0);
    }));

  it('fails its checksum if a bit of the address changes', () =>
    holds(fc.tuple(addresses, fields, fc.nat(15), fc.nat(7)), ([address, more, at, bit]) => {
      const header = checkedHeader(address, ...more);
      header[16 + (at % address.length)] ^= 1 << bit;
      expect(() => readProxyHeader(header)).toThrow('incorrect checksum');
    }));

  it('uses the standard CRC-32C', () => {
    expect(crc32c(Buffer.from('123456789'))).toBe(0xe3069283);
  });

  it.each([
    ['UNKNOWN', Buffer.from('PROXY UNKNOWN\r\n')],
    ['the longest line', Buffer.from(`${'PROXY UNKNOWN '.padEnd(105, 'f')}\r\n`)],
    ['LOCAL with an address', rawHeader(0x20, 0x11, Buffer.alloc(12, 1))],
    ['UNSPEC', rawHeader(0x21, 0, Buffer.alloc(5, 1))],
    ['UDP', rawHeader(0x21, 0x12, Buffer.alloc(12, 1))],
    ['a Unix-domain socket', rawHeader(0x21, 0x31, Buffer.alloc(216))],
  ])('has no source for %s', (_, header) => {
    expect(readProxyHeader(header)).toEqual({ source: undefined, used: header.length });
  });

  it.each([
    'TCP4 192.0.2.1 192.0.2.2 1 2\n',
    'TCP4 192.0.2.1 192.0.2.2 1 2\r\r\n',
    'TCP4 192.0.2.1 192.0.2.2 1\r\n',
    'TCP4 192.0.2.1 192.0.2.2 1 2 \r\n',
    'TCP4 192.0.2.01 192.0.2.2 1 2\r\n',
    'TCP4 192.0.2.1 192.0.2.256 1 2\r\n',
    'TCP4 192.0.2.1 192.0.2.2 01 2\r\n',
    'TCP4 192.0.2.1 192.0.2.2 1 65536\r\n',
    'TCP4 ::1 ::1 1 2\r\n',
    'TCP6 192.0.2.1 ::1 1 2\r\n',
    'TCP6 ::1%lo ::1 1 2\r\n',
    'UDP4 192.0.2.1 192.0.2.2 1 2\r\n',
    `${'UNKNOWN '.padEnd(100, 'f')}\r\n`,
  ])('is invalid with the text %j', (text) => {
    expect(() => readProxyHeader(Buffer.from(`PROXY ${text}`))).toThrow(ProtocolViolation);
  });

  it.each([
    ['version', rawHeader(0x31, 0x11, Buffer.alloc(12))],
    ['command', rawHeader(0x22, 0x11, Buffer.alloc(12))],
    ['family', rawHeader(0x21, 0x41, Buffer.alloc(12))],
    ['transport', rawHeader(0x21, 0x13, Buffer.alloc(12))],
    ['address length', rawHeader(0x21, 0x21, Buffer.alloc(35))],
    ['field prefix', binaryHeader(CLIENT, Buffer.of(4, 0))],
    ['field length', binaryHeader(CLIENT, Buffer.of(4, 0, 1))],
    ['checksum length', binaryHeader(CLIENT, tlv(3, Buffer.alloc(3)))],
  ])('is invalid with a wrong %s', (_, header) => {
    expect(() => readProxyHeader(header)).toThrow(ProtocolViolation);
  });
});
