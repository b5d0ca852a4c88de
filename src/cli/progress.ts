import { createInterface } from 'node:readline/promises';

/** Milliseconds between two lines about one piece of work. */
const TELL_EVERY = 2000;

export type Print = (line: string) => void;

/** The operator's answer; undefined without a terminal. */
export async function ask(question: string): Promise<string | undefined> {
  if (!process.stdin.isTTY) return undefined;
  const terminal = createInterface({ input: process.stdin, output: process.stdout });
  const answer = await terminal.question(question);
  terminal.close();
  return answer.trim();
}

export const megabytes = (bytes: number): string => (bytes / 1e6).toFixed(0);

/** Reads on after what is under way; empty while the time is not known. */
export function timeLeft(seconds: number | null): string {
  if (seconds === null || !Number.isFinite(seconds) || seconds <= 0) return '';
  return `, about ${seconds < 120 ? `${Math.ceil(seconds)} s` : `${Math.round(seconds / 60)} min`} left`;
}

/** Tells now and then how many bytes are done, and how long the rest takes at the rate so far. */
export class ByteProgress {
  readonly #what: string;
  readonly #print: Print;
  #first: { readonly bytes: number; readonly at: number } | undefined;
  #toldAt = -Infinity;

  constructor(what: string, print: Print) {
    this.#what = what;
    this.#print = print;
  }

  update(bytes: number, total: number, now: number = performance.now()): void {
    if (this.#first === undefined || bytes < this.#first.bytes) this.#first = { bytes, at: now };
    if (now - this.#toldAt < TELL_EVERY) return;
    this.#toldAt = now;
    const seconds = ((total - bytes) * (now - this.#first.at)) / (bytes - this.#first.bytes) / 1000;
    const all = megabytes(Math.max(bytes, total));
    this.#print(`${this.#what}: ${megabytes(bytes)} of about ${all} MB${timeLeft(seconds)}`);
  }
}
