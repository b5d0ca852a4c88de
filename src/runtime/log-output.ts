import fs from 'node:fs';

/** Characters that may wait to be written; what comes beyond is lost. */
const MOST_WAITING = 16 << 20;
/** Milliseconds until a pipe that was full is tried again, and how often when the process exits. */
const RETRY = 20;
const TRIES_AT_EXIT = 50;

const NEWLINE = 10;

const isFullPipe = (error: unknown): boolean => (error as NodeJS.ErrnoException).code === 'EAGAIN';

/**
 * Writes the log without making anybody wait. Lines that a full disk does not take are lost, and counted: pino's own
 * writer throws then, and tries for ever when the process exits.
 */
export class LogOutput {
  readonly #fd: number;
  readonly #lost: (lines: number, error: Error) => void;
  #waiting = '';
  #isWriting = false;
  /** What a full pipe has not taken of the last write. */
  #refused: Buffer = Buffer.alloc(0);
  #loss: { readonly lines: number; readonly error: Error } | undefined;

  /** `lost` is called when lines can be written again. */
  constructor(fd: number, lost: (lines: number, error: Error) => void) {
    this.#fd = fd;
    this.#lost = lost;
  }

  write(line: string): void {
    if (this.#waiting.length > MOST_WAITING) return this.#lose(1, new Error('the log is read too slowly'));
    this.#waiting += line;
    if (this.#isWriting) return;
    this.#isWriting = true;
    process.once('exit', this.#flush);
    this.#next();
  }

  #next(): void {
    if (this.#waiting === '') {
      this.#isWriting = false;
      process.off('exit', this.#flush);
      return;
    }
    // The last line before a loss may be cut short.
    const bytes = Buffer.from(this.#loss === undefined ? this.#waiting : `\n${this.#waiting}`);
    this.#waiting = '';
    this.#send(bytes);
  }

  #send(bytes: Buffer): void {
    this.#refused = Buffer.alloc(0);
    fs.write(this.#fd, bytes, (error, written) => {
      if (error === null && written < bytes.length) return this.#send(bytes.subarray(written));
      if (error !== null && isFullPipe(error)) {
        this.#refused = bytes;
        setTimeout(() => this.#send(bytes), RETRY);
        return;
      }
      if (error === null) this.#tellLoss();
      else this.#lose(bytes.subarray(1).filter((byte) => byte === NEWLINE).length, error);
      this.#next();
    });
  }

  #lose(lines: number, error: Error): void {
    this.#loss = { lines: lines + (this.#loss?.lines ?? 0), error };
  }

  #tellLoss(): void {
    const loss = this.#loss;
    this.#loss = undefined;
    if (loss !== undefined) this.#lost(loss.lines, loss.error);
  }

  readonly #flush = (): void => {
    let bytes = Buffer.concat([this.#refused, Buffer.from(this.#waiting)]);
    for (let left = TRIES_AT_EXIT; bytes.length > 0 && left > 0;) {
      try {
        bytes = bytes.subarray(fs.writeSync(this.#fd, bytes));
      } catch (error) {
        // There is nowhere left to say so.
        if (!isFullPipe(error)) return;
        left -= 1;
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, RETRY);
      }
    }
  };
}
