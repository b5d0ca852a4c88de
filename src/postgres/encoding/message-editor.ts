import { MalformedMessage } from '../../wire/codes.ts';
import { checkLength } from './codec.ts';

/** Walks over the fields of one protocol message, and converts those that are text. */
export class MessageEditor {
  readonly #message: Buffer;
  readonly #convert: (text: Buffer) => Buffer;
  /** The pieces of the converted message. They cover the original message up to the offset `#copied`. */
  readonly #parts: Buffer[] = [];
  #copied = 0;
  #growth = 0;
  #at = 5;

  constructor(message: Buffer, convert: (text: Buffer) => Buffer) {
    this.#message = message;
    this.#convert = convert;
  }

  get remaining(): number {
    return this.#message.length - this.#at;
  }

  skip(length: number): void {
    if (length < 0 || length > this.remaining) throw new MalformedMessage(this.#message[0]);
    this.#at += length;
  }

  /** Reads an unsigned integer of `length` bytes. */
  integer(length: number): number {
    this.skip(length);
    return this.#message.readUIntBE(this.#at - length, length);
  }

  letter(): string {
    return String.fromCharCode(this.integer(1));
  }

  /** Converts a string that ends with a zero byte. */
  string(): void {
    this.#text(this.#message.indexOf(0, this.#at) - this.#at, false);
    this.skip(1);
  }

  /** Converts a length-prefixed value, or skips it if it is not text. A length of -1 means NULL. */
  value(isText = true): void {
    const length = Math.max(this.integer(4) | 0, 0);
    if (isText) this.#text(length, true);
    else this.skip(length);
  }

  rest(): void {
    this.#text(this.remaining, false);
  }

  #text(length: number, isCounted: boolean): void {
    const start = this.#at;
    this.skip(length);
    if (length < 64 && this.#isAsciiFrom(start)) return;
    const text = this.#message.subarray(start, this.#at);
    const converted = this.#convert(text);
    if (converted === text) return;
    this.#growth += converted.length - length;
    if (this.#growth > 0) checkLength(this.#message.length + this.#growth);
    const before = Buffer.from(this.#message.subarray(this.#copied, start));
    if (isCounted) before.writeUInt32BE(converted.length, before.length - 4);
    this.#parts.push(before, converted);
    this.#copied = this.#at;
  }

  #isAsciiFrom(start: number): boolean {
    for (let at = start; at < this.#at; at++) if (this.#message[at] >= 0x80) return false;
    return true;
  }

  finish(): Buffer {
    if (this.#parts.length === 0) return this.#message;
    const message = Buffer.concat([...this.#parts, this.#message.subarray(this.#copied)]);
    message.writeUInt32BE(message.length - 1, 1);
    return message;
  }
}
