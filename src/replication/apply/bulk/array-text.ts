const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const COMMA = 0x2c;
const OPEN = 0x7b;
const CLOSE = 0x7d;

const FIRST_SIZE = 4096;

/**
 * Builds an array literal in which every value is quoted; see "Array Input and Output Syntax" in PostgreSQL's manual.
 */
export class ArrayText {
  #buffer = Buffer.allocUnsafe(FIRST_SIZE);
  #length = 0;

  get length(): number {
    return this.#length;
  }

  value(value: Buffer | null): void {
    if (value === null) this.null();
    else this.range(value, 0, value.length);
  }

  range(bytes: Buffer, start: number, end: number): void {
    this.#separate((end - start) * 2 + 2);
    const buffer = this.#buffer;
    let length = this.#length;
    buffer[length++] = QUOTE;
    for (let i = start; i < end; i++) {
      const byte = bytes[i];
      if (byte === QUOTE || byte === BACKSLASH) buffer[length++] = BACKSLASH;
      buffer[length++] = byte;
    }
    buffer[length++] = QUOTE;
    this.#length = length;
  }

  null(): void {
    this.#separate(4);
    this.#length += this.#buffer.write('NULL', this.#length, 'latin1');
  }

  take(): Buffer {
    if (this.#length === 0) return Buffer.from('{}');
    this.#reserve(1);
    this.#buffer[this.#length++] = CLOSE;
    const all = this.#buffer.subarray(0, this.#length);
    this.#buffer = Buffer.allocUnsafe(FIRST_SIZE);
    this.#length = 0;
    return all;
  }

  /** Reserves space for a value of `bytes` bytes, and writes the brace or comma that precedes it. */
  #separate(bytes: number): void {
    this.#reserve(bytes + 1);
    this.#buffer[this.#length] = this.#length === 0 ? OPEN : COMMA;
    this.#length += 1;
  }

  #reserve(bytes: number): void {
    if (this.#length + bytes <= this.#buffer.length) return;
    const larger = Buffer.allocUnsafe(Math.max(this.#buffer.length * 2, this.#length + bytes));
    this.#buffer.copy(larger, 0, 0, this.#length);
    this.#buffer = larger;
  }
}
