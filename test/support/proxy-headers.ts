import { crc32c } from '../../src/runtime/crc32c.ts';

/** A version 1 header of the PROXY protocol. */
export const textHeader = (source: string): Buffer =>
  Buffer.from(`PROXY ${source.includes(':') ? `TCP6 ${source} ::1` : `TCP4 ${source} 127.0.0.1`} 40000 5000\r\n`);

/** An optional field of a version 2 header. */
export const tlv = (type: number, value: Uint8Array): Buffer =>
  Buffer.from([type, value.length >> 8, value.length & 255, ...value]);

/** A version 2 header with any contents. */
export const rawHeader = (command: number, protocol: number, ...body: Uint8Array[]): Buffer =>
  Buffer.concat([
    Buffer.from('0d0a0d0a000d0a515549540a', 'hex'),
    Buffer.of(command),
    tlv(protocol, Buffer.concat(body)),
  ]);

/** A version 2 header for a TCP client, whose address has 4 or 16 bytes. */
export const binaryHeader = (source: Uint8Array, ...fields: Buffer[]): Buffer =>
  rawHeader(0x21, source.length === 4 ? 0x11 : 0x21, source, Buffer.alloc(source.length + 4, 1), ...fields);

/** Like `binaryHeader`, with a checksum as the last field. */
export function checkedHeader(source: Uint8Array, ...fields: Buffer[]): Buffer {
  const header = binaryHeader(source, ...fields, tlv(3, Buffer.alloc(4)));
  header.writeUInt32BE(crc32c(header), header.length - 4);
  return header;
}
