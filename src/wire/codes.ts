/**
 * The type bytes of protocol messages; see "Message Formats" in PostgreSQL's manual. The same byte can have different
 * meanings in the two directions, so there are two tables.
 */
export const Frontend = {
  bind: 0x42, // B
  close: 0x43, // C
  describe: 0x44, // D
  execute: 0x45, // E
  functionCall: 0x46, // F
  flush: 0x48, // H
  parse: 0x50, // P
  query: 0x51, // Q
  sync: 0x53, // S
  terminate: 0x58, // X
  copyDone: 0x63, // c
  copyData: 0x64, // d
  copyFail: 0x66, // f
  password: 0x70, // p, also used for SASL responses
} as const;

export const Backend = {
  parseComplete: 0x31, // 1
  bindComplete: 0x32, // 2
  closeComplete: 0x33, // 3
  notification: 0x41, // A
  commandComplete: 0x43, // C
  dataRow: 0x44, // D
  error: 0x45, // E
  copyInResponse: 0x47, // G
  copyOutResponse: 0x48, // H
  emptyQuery: 0x49, // I
  backendKeyData: 0x4b, // K
  notice: 0x4e, // N
  authentication: 0x52, // R
  parameterStatus: 0x53, // S
  rowDescription: 0x54, // T
  functionCallResponse: 0x56, // V
  ready: 0x5a, // Z
  copyData: 0x64, // d
  noData: 0x6e, // n
  portalSuspended: 0x73, // s
  parameterDescription: 0x74, // t
  negotiateProtocolVersion: 0x76, // v
} as const;

/** The transaction status in ReadyForQuery: idle (I), in a transaction block (T), or in a failed block (E). */
export type TransactionStatus = 'I' | 'T' | 'E';

/** Reads a message's length field at the offset `at`. The length includes the field itself, but not the type byte. */
export function lengthAt(bytes: Uint8Array, at: number): number {
  return ((bytes[at] << 24) | (bytes[at + 1] << 16) | (bytes[at + 2] << 8) | bytes[at + 3]) >>> 0;
}

/** A client or server broke the protocol. Nothing that follows on the connection can be interpreted. */
export class ProtocolViolation extends Error {
  override readonly name: string = 'ProtocolViolation';
}

/** A client has declared a message beyond PostgreSQL's limit of 1 GB. */
export class MessageTooLong extends ProtocolViolation {
  constructor() {
    super('invalid message length');
  }
}

/** A message from the server does not have the format of its type. */
export class MalformedMessage extends ProtocolViolation {
  override readonly name = 'MalformedMessage';

  constructor(type: number) {
    super(`malformed message of type "${String.fromCharCode(type)}" from the server`);
  }
}
