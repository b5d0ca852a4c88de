import { cstringEnd } from './backend-messages.ts';

/**
 * Readers for the fields of a client's extended-protocol messages. They return undefined for a malformed message, and
 * leave it to the server to report the error.
 */

/** The statement name of a Parse message, with the offsets of the name's end and of the query text. */
export interface ParseFields {
  readonly name: string;
  readonly nameEnd: number;
  readonly textStart: number;
  readonly textEnd: number;
}

/** Reads the statement name of a Parse message, and locates its query text. */
export function readParse(bytes: Buffer, start: number, end: number): ParseFields | undefined {
  const nameEnd = cstringEnd(bytes, start + 5, end);
  if (nameEnd === undefined) return undefined;
  const textEnd = cstringEnd(bytes, nameEnd + 1, end);
  if (textEnd === undefined) return undefined;
  return { name: latin1(bytes, start + 5, nameEnd), nameEnd, textStart: nameEnd + 1, textEnd };
}

/** Reads the portal name and the statement name of a Bind message. */
export function readBind(bytes: Buffer, start: number, end: number): { portal: string; statement: string } | undefined {
  const portalEnd = cstringEnd(bytes, start + 5, end);
  if (portalEnd === undefined) return undefined;
  const statementEnd = cstringEnd(bytes, portalEnd + 1, end);
  if (statementEnd === undefined) return undefined;
  return { portal: latin1(bytes, start + 5, portalEnd), statement: latin1(bytes, portalEnd + 1, statementEnd) };
}

/** Reads the parameter type OIDs from the bytes that follow the query text of a Parse message. 0 means unspecified. */
export function readParameterTypes(bytes: Buffer): number[] {
  if (bytes.length < 2) return [];
  const count = Math.min(bytes.readUInt16BE(0), (bytes.length - 2) >> 2);
  return Array.from({ length: count }, (_, i) => bytes.readUInt32BE(2 + 4 * i));
}

/** Reads the parameters of a complete Bind message. The value of a NULL parameter is undefined. */
export function readParameters(bind: Buffer): { binary: boolean; value: Buffer | undefined }[] | undefined {
  const portalEnd = cstringEnd(bind, 5, bind.length) ?? bind.length;
  const statementEnd = cstringEnd(bind, portalEnd + 1, bind.length) ?? bind.length;
  const formats = readFormats(bind, statementEnd + 1);
  if (formats === undefined) return undefined;
  let at = statementEnd + 3 + 2 * formats.length;
  if (at + 2 > bind.length) return undefined;
  const count = bind.readUInt16BE(at);
  at += 2;
  const parameters: { binary: boolean; value: Buffer | undefined }[] = [];
  for (let i = 0; i < count; i++) {
    if (at + 4 > bind.length) return undefined;
    const length = bind.readInt32BE(at);
    const end = at + 4 + Math.max(length, 0);
    if (end > bind.length) return undefined;
    const value = length < 0 ? undefined : bind.subarray(at + 4, end);
    parameters.push({ binary: (formats.length === 1 ? formats[0] : (formats[i] ?? 0)) === 1, value });
    at = end;
  }
  return parameters;
}

function readFormats(bind: Buffer, at: number): number[] | undefined {
  const count = at + 2 > bind.length ? Infinity : bind.readUInt16BE(at);
  if (at + 2 + 2 * count > bind.length) return undefined;
  return Array.from({ length: count }, (_, i) => bind.readUInt16BE(at + 2 + 2 * i));
}

/** Reads the portal name of an Execute message. */
export function readExecute(bytes: Buffer, start: number, end: number): string {
  const portalEnd = cstringEnd(bytes, start + 5, end) ?? end;
  return latin1(bytes, start + 5, portalEnd);
}

/** Reads the statement name of a Close or Describe message. Returns undefined if the message refers to a portal. */
export function readStatementName(bytes: Buffer, start: number, end: number): string | undefined {
  if (bytes[start + 5] !== 0x53) return undefined;
  return latin1(bytes, start + 6, cstringEnd(bytes, start + 6, end) ?? end);
}

/** Decodes a name. Most statements and portals are unnamed, so the empty name skips the call of `toString`. */
function latin1(bytes: Buffer, start: number, end: number): string {
  return start === end ? '' : bytes.toString('latin1', start, end);
}
