/**
 * The header of HAProxy's PROXY protocol (proxy-protocol.txt in its documentation). A load balancer sends it before the
 * client's first byte, to report the client's address. Version 1 is a line of text, and version 2 is binary.
 */
import { isIPv4, isIPv6, SocketAddress } from 'node:net';
import { crc32c } from '../runtime/crc32c.ts';
import { ProtocolViolation } from './codes.ts';

/** The reasons for refusing a connection because of its header. They are the values of a metric's label. */
export const HEADER_REFUSALS = ['missing_header', 'malformed_header', 'unexpected_header', 'no_address'] as const;
export type HeaderRefusal = (typeof HEADER_REFUSALS)[number];

export const isHeaderRefusal = (name: string): name is HeaderRefusal => HEADER_REFUSALS.some((one) => one === name);

export interface ProxyHeader {
  /** The client's IP address, formatted as a socket would report it. Undefined unless the client uses TCP. */
  readonly source: string | undefined;
  /** The header's length in bytes. */
  readonly used: number;
}

const TEXT_SIGNATURE = Buffer.from('PROXY ');
const MAX_TEXT_LENGTH = 107;

const BINARY_SIGNATURE = Buffer.from('\r\n\r\n\0\r\nQUIT\n');
/** The offsets of the fields that follow the signature in version 2. */
const AT = { command: 12, protocol: 13, length: 14, addresses: 16 };
/** The commands, with the version in the upper four bits. */
const COMMAND = { local: 0x20, proxy: 0x21 };
const FAMILY = { unspecified: 0, ipv4: 1, ipv6: 2, unix: 3 };
const TRANSPORT = { unspecified: 0, stream: 1, datagram: 2 };
/** The length of both addresses and ports, indexed by FAMILY. */
const ADDRESS_LENGTHS = [0, 12, 36, 216];
/** An optional field (TLV) has one byte for its type and two for the length of its value. */
const TLV_PREFIX = 3;
const TLV_CRC32C = 0x03;

const agreesWith = (bytes: Buffer, signature: Buffer): boolean =>
  bytes.subarray(0, signature.length).equals(signature.subarray(0, bytes.length));

/**
 * Whether the bytes match a header's signature as far as they go. A startup packet or a TLS handshake differs from both
 * signatures in its first byte.
 */
export const beginsProxyHeader = (bytes: Buffer): boolean =>
  agreesWith(bytes, TEXT_SIGNATURE) || agreesWith(bytes, BINARY_SIGNATURE);

/** Parses a header. Returns undefined if it is incomplete, and throws ProtocolViolation if it is invalid. */
export function readProxyHeader(bytes: Buffer): ProxyHeader | undefined {
  if (agreesWith(bytes, TEXT_SIGNATURE)) return readText(bytes);
  if (agreesWith(bytes, BINARY_SIGNATURE)) return readBinary(bytes);
  throw new ProtocolViolation('wrong signature');
}

function readText(bytes: Buffer): ProxyHeader | undefined {
  const used = bytes.subarray(0, MAX_TEXT_LENGTH).indexOf('\n') + 1;
  if (used === 0) {
    if (bytes.length < MAX_TEXT_LENGTH) return undefined;
    throw new ProtocolViolation('line is too long');
  }
  const line = bytes.toString('latin1', TEXT_SIGNATURE.length, used);
  if (!line.endsWith('\r\n')) throw new ProtocolViolation('line does not end with CRLF');
  const [protocol, ...fields] = line.slice(0, -2).split(' ');
  if (protocol === 'UNKNOWN') return { source: undefined, used };
  if (protocol !== 'TCP4' && protocol !== 'TCP6') throw new ProtocolViolation('unrecognized protocol');
  if (fields.length !== 4) throw new ProtocolViolation('wrong number of fields');
  const [source, destination, ...ports] = fields;
  const isAddress = protocol === 'TCP4' ? isIPv4 : isIPv6WithoutZone;
  if (!isAddress(source) || !isAddress(destination)) throw new ProtocolViolation('malformed address');
  if (!ports.every(isPort)) throw new ProtocolViolation('malformed port');
  return { source: protocol === 'TCP4' ? source : canonicalIPv6(source), used };
}

const isIPv6WithoutZone = (text: string): boolean => isIPv6(text) && !text.includes('%');
const isPort = (text: string): boolean => /^(?:0|[1-9]\d*)$/.test(text) && Number(text) <= 0xffff;

/** Returns the standard spelling of an IPv6 address. Access checks and counters compare addresses as text. */
const canonicalIPv6 = (address: string): string => new SocketAddress({ address, family: 'ipv6' }).address;

function readBinary(bytes: Buffer): ProxyHeader | undefined {
  if (bytes.length < AT.addresses) return undefined;
  const command = bytes[AT.command];
  if (command !== COMMAND.local && command !== COMMAND.proxy)
    throw new ProtocolViolation('unrecognized version or command');
  const used = AT.addresses + bytes.readUInt16BE(AT.length);
  if (bytes.length < used) return undefined;
  return { source: command === COMMAND.local ? undefined : readBinarySource(bytes.subarray(0, used)), used };
}

function readBinarySource(header: Buffer): string | undefined {
  const [family, transport] = [header[AT.protocol] >> 4, header[AT.protocol] & 0x0f];
  if (family > FAMILY.unix || transport > TRANSPORT.datagram) throw new ProtocolViolation('unrecognized protocol');
  if (family === FAMILY.unspecified || transport === TRANSPORT.unspecified) return undefined;
  const end = AT.addresses + ADDRESS_LENGTHS[family];
  if (header.length < end) throw new ProtocolViolation('addresses are truncated');
  validateTlvs(header, end);
  if (family === FAMILY.unix || transport !== TRANSPORT.stream) return undefined;
  const addresses = header.subarray(AT.addresses);
  if (family === FAMILY.ipv4) return addresses.subarray(0, 4).join('.');
  return canonicalIPv6(Array.from({ length: 8 }, (_, i) => addresses.readUInt16BE(2 * i).toString(16)).join(':'));
}

/**
 * Checks that the optional fields fill the header from `start` on, and verifies the checksum if there is one. Other
 * fields are ignored. In particular, a load balancer's report of TLS or of a client certificate satisfies no rule.
 */
function validateTlvs(header: Buffer, start: number): void {
  let hasChecksum = false;
  for (let at = start; at < header.length;) {
    const value = at + TLV_PREFIX;
    const end = value > header.length ? value : value + header.readUInt16BE(at + 1);
    if (end > header.length) throw new ProtocolViolation('optional field is truncated');
    if (header[at] === TLV_CRC32C) {
      if (hasChecksum || end - value !== 4) throw new ProtocolViolation('malformed checksum');
      hasChecksum = true;
      // The checksum covers the whole header, with zeros in place of the checksum itself.
      if (crc32c(Buffer.from(header).fill(0, value, end)) !== header.readUInt32BE(value))
        throw new ProtocolViolation('incorrect checksum');
    }
    at = end;
  }
}
