import { createInterface } from 'node:readline/promises';

/** The minimum time between two progress lines. */
export const PRINT_INTERVAL_MS = 2000;

export type Print = (line: string) => void;

/** Prompts the operator and returns the answer, or undefined if stdin is not a terminal. */
export async function ask(question: string): Promise<string | undefined> {
  if (!process.stdin.isTTY) return undefined;
  const terminal = createInterface({ input: process.stdin, output: process.stdout });
  const answer = await terminal.question(question);
  terminal.close();
  return answer.trim();
}

export const megabytes = (bytes: number): string => (bytes / 1e6).toFixed(0);

/** Returns a suffix for a progress message, such as ", about 5 s left", or '' if the time is unknown. */
export function timeLeft(seconds: number | null): string {
  if (seconds === null || !Number.isFinite(seconds) || seconds <= 0) return '';
  return `, about ${seconds < 120 ? `${Math.ceil(seconds)} s` : `${Math.round(seconds / 60)} min`} left`;
}

/** Periodically prints the number of bytes processed, and the remaining time at the average rate so far. */
export class ByteProgress {
  readonly #what: string;
  readonly #print: Print;
  #first: { readonly bytes: number; readonly at: number } | undefined;
  #printedAt = -Infinity;

  constructor(what: string, print: Print) {
    this.#what = what;
    this.#print = print;
  }

  update(bytes: number, total: number, now = performance.now()): void {
    if (this.#first === undefined || bytes < this.#first.bytes) this.#first = { bytes, at: now };
    if (now - this.#printedAt < PRINT_INTERVAL_MS) return;
    this.#printedAt = now;
    const seconds = ((total - bytes) * (now - this.#first.at)) / (bytes - this.#first.bytes) / 1000;
    const all = megabytes(Math.max(bytes, total));
    this.#print(`${this.#what}: ${megabytes(bytes)} of about ${all} MB${timeLeft(seconds)}`);
  }
}
