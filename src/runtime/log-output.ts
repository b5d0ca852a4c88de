import fs from 'node:fs';

/** The maximum number of buffered characters. Further log lines are dropped. */
const MAX_BUFFERED = 16 << 20;
/** A write to a full pipe is retried after RETRY_DELAY milliseconds; at process exit, at most TRIES_AT_EXIT times. */
const RETRY_DELAY = 20;
const TRIES_AT_EXIT = 50;

const NEWLINE = 10;

const isFullPipe = (error: unknown): boolean => (error as NodeJS.ErrnoException).code === 'EAGAIN';

/**
 * Writes log lines without blocking the caller. Lines that cannot be written, as on a full disk, are dropped and
 * counted. pino's own writer would throw in that case, and would retry forever at process exit.
 */
export class LogOutput {
  readonly #fd: number;
  readonly #lost: (lines: number, error: Error) => void;
  #waiting = '';
  #isWriting = false;
  /** The bytes of the last write that a full pipe did not accept. */
  #unwritten: Buffer = Buffer.alloc(0);
  #loss: { readonly lines: number; readonly error: Error } | undefined;

  /** `lost` is called with the number of dropped log lines, as soon as writing succeeds again. */
  constructor(fd: number, lost: (lines: number, error: Error) => void) {
    this.#fd = fd;
    this.#lost = lost;
  }

  write(line: string): void {
    if (this.#waiting.length > MAX_BUFFERED) return this.#lose(1, new Error('the log is read too slowly'));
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
    // Start on a new line after output was dropped, because the last written line may be incomplete.
    const bytes = Buffer.from(this.#loss === undefined ? this.#waiting : `\n${this.#waiting}`);
    this.#waiting = '';
    this.#send(bytes);
  }

  #send(bytes: Buffer): void {
    this.#unwritten = Buffer.alloc(0);
    fs.write(this.#fd, bytes, (error, written) => {
      if (error === null && written < bytes.length) return this.#send(bytes.subarray(written));
      if (error !== null && isFullPipe(error)) {
        this.#unwritten = bytes;
        setTimeout(() => this.#send(bytes), RETRY_DELAY);
        return;
      }
      if (error === null) this.#reportLoss();
      else this.#lose(bytes.subarray(1).filter((byte) => byte === NEWLINE).length, error);
      this.#next();
    });
  }

  #lose(lines: number, error: Error): void {
    this.#loss = { lines: lines + (this.#loss?.lines ?? 0), error };
  }

  #reportLoss(): void {
    const loss = this.#loss;
    this.#loss = undefined;
    if (loss !== undefined) this.#lost(loss.lines, loss.error);
  }

  readonly #flush = (): void => {
    let bytes = Buffer.concat([this.#unwritten, Buffer.from(this.#waiting)]);
    for (let left = TRIES_AT_EXIT; bytes.length > 0 && left > 0;) {
      try {
        bytes = bytes.subarray(fs.writeSync(this.#fd, bytes));
      } catch (error) {
        // The log itself has failed and the process is exiting, so the error cannot be reported anywhere.
        if (!isFullPipe(error)) return;
        left -= 1;
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, RETRY_DELAY);
      }
    }
  };
}
