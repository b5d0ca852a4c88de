import { createRequire } from 'node:module';
import { Worker } from 'node:worker_threads';
import type { Statement } from './classify.ts';
import type { SafetyNames } from './names.ts';
import type { Reading } from './reading.ts';

/** What the names of a classifier's database are from now on. */
export interface NamesMessage {
  readonly type: 'names';
  readonly classifier: number;
  readonly safety: SafetyNames;
  readonly followsLocks: boolean;
}

export interface ReleaseMessage {
  readonly type: 'release';
  readonly classifier: number;
}

export interface Request {
  readonly type: 'request';
  readonly id: number;
  readonly classifier: number;
  readonly text: Uint8Array;
  readonly reading: Reading;
}

export type Answer =
  | { readonly id: number; readonly type: 'some'; readonly statements: readonly Statement[] }
  | { readonly id: number; readonly type: 'all' }
  | { readonly id: number; readonly type: 'syntax-error' }
  | { readonly id: number; readonly type: 'failed'; readonly reason: string };

/** Undefined for a syntax error. */
export type Judged = readonly Statement[] | undefined;

/** What a text is can't be told. */
class NotJudged extends Error {}

interface Waiting {
  readonly statements: Statement[];
  readonly resolve: (judged: Judged) => void;
  readonly reject: (error: NotJudged) => void;
}

/**
 * Megabytes. PostgreSQL gives up at expressions that are some thousand levels deep (max_stack_depth); the parser takes
 * about 300 bytes for each.
 */
const STACK = 64;

/** Milliseconds after which the thread ends that has nothing to do, and gives its memory back. */
const IDLE = 30_000;

function begin(): Worker {
  const options = { resourceLimits: { stackSizeMb: STACK } };
  if (!import.meta.url.endsWith('.ts')) return new Worker(new URL('./classifier-thread.js', import.meta.url), options);
  // From the sources, in development: a thread does not know the loader of its parent.
  const tsx = createRequire(import.meta.url)
    .resolve('tsx/esm/api')
    .replace(/\.cjs$/, '.mjs');
  const file = JSON.stringify(new URL('./classifier-thread.ts', import.meta.url).href);
  const script = `import(${JSON.stringify(tsx)}).then(({ register }) => { register(); return import(${file}); })`;
  return new Worker(script, { ...options, eval: true });
}

/**
 * The thread that judges texts which are too long for the one that serves all sessions, or nested too deeply for its
 * stack. Begun when there is the first such text. Whatever becomes of it, whoever waits is answered.
 */
export class BackgroundThread {
  #worker: Worker | undefined;
  #known = new Map<number, SafetyNames>();
  readonly #waiting = new Map<number, Waiting>();
  #id = 0;
  #idle: NodeJS.Timeout | undefined;

  judge(
    classifier: number,
    names: { readonly safety: SafetyNames; readonly followsLocks: boolean },
    text: Uint8Array,
    reading: Reading,
  ): Promise<Judged> {
    const worker = (this.#worker ??= this.#begin());
    clearTimeout(this.#idle);
    if (this.#known.get(classifier) !== names.safety) {
      this.#known.set(classifier, names.safety);
      worker.postMessage({ type: 'names', classifier, ...names } satisfies NamesMessage);
    }
    const id = ++this.#id;
    worker.postMessage({ type: 'request', id, classifier, text: shared(text), reading } satisfies Request);
    return new Promise((resolve, reject) => this.#waiting.set(id, { statements: [], resolve, reject }));
  }

  release(classifier: number): void {
    if (this.#known.delete(classifier))
      this.#worker?.postMessage({ type: 'release', classifier } satisfies ReleaseMessage);
  }

  #begin(): Worker {
    const worker = begin();
    // The process may end while it waits for work.
    worker.unref();
    worker.on('message', (answer: Answer) => this.#take(answer));
    worker.on('error', (error) => this.#lose(worker, error instanceof Error ? error.message : String(error)));
    worker.on('exit', () => this.#lose(worker, 'the thread that parses long queries has exited'));
    return worker;
  }

  #take(answer: Answer): void {
    const waiting = this.#waiting.get(answer.id);
    if (waiting === undefined) return;
    if (answer.type === 'some') {
      waiting.statements.push(...answer.statements);
      return;
    }
    this.#waiting.delete(answer.id);
    if (answer.type === 'failed') waiting.reject(new NotJudged(answer.reason));
    else waiting.resolve(answer.type === 'all' ? waiting.statements : undefined);
    if (this.#waiting.size === 0) this.#idle = setTimeout(() => this.#end(), IDLE).unref();
  }

  #end(): void {
    const worker = this.#worker;
    if (worker === undefined) return;
    this.#forget();
    void worker.terminate();
  }

  #lose(worker: Worker, reason: string): void {
    if (worker !== this.#worker) return;
    this.#forget();
    const waiting = [...this.#waiting.values()];
    this.#waiting.clear();
    for (const { reject } of waiting) reject(new NotJudged(reason));
  }

  #forget(): void {
    this.#worker = undefined;
    this.#known = new Map();
  }
}

/** What both threads see: a long text has arrived in such memory already (ClientStream). */
function shared(text: Uint8Array): Uint8Array {
  if (text.buffer instanceof SharedArrayBuffer) return new Uint8Array(text.buffer, text.byteOffset, text.length);
  const copy = new Uint8Array(new SharedArrayBuffer(text.length));
  copy.set(text);
  return copy;
}
