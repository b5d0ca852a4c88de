import { createRequire } from 'node:module';
import { Worker } from 'node:worker_threads';
import type { Statement } from './classify.ts';
import type { SafetyNames } from './names.ts';
import type { LexicalSettings } from './text/reading.ts';

/** Reports to the background thread which functions and relations of a database may write or lock. */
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
  readonly reading: LexicalSettings;
}

export type Answer =
  | { readonly id: number; readonly type: 'some'; readonly statements: readonly Statement[] }
  | { readonly id: number; readonly type: 'all' }
  | { readonly id: number; readonly type: 'syntax-error' }
  | { readonly id: number; readonly type: 'failed'; readonly reason: string };

/** The classified statements of a text, or undefined for a syntax error. */
export type BackgroundResult = readonly Statement[] | undefined;

/** The background thread could not classify a text. */
class ClassificationFailure extends Error {}

interface Waiting {
  readonly statements: Statement[];
  readonly resolve: (classified: BackgroundResult) => void;
  readonly reject: (error: ClassificationFailure) => void;
}

/**
 * The thread's stack size in megabytes. PostgreSQL accepts expressions some thousand levels deep (max_stack_depth), and
 * the parser needs about 300 bytes for each level.
 */
const STACK_SIZE_MB = 64;

/** The idle time in milliseconds after which the thread is terminated to free its memory. */
const IDLE_TIMEOUT_MS = 30_000;

function startWorker(): Worker {
  const options = { resourceLimits: { stackSizeMb: STACK_SIZE_MB } };
  if (!import.meta.url.endsWith('.ts')) return new Worker(new URL('./classifier-thread.js', import.meta.url), options);
  // When run from TypeScript sources, the thread must register tsx itself: it does not inherit the loader.
  const tsx = createRequire(import.meta.url)
    .resolve('tsx/esm/api')
    .replace(/\.cjs$/, '.mjs');
  const file = JSON.stringify(new URL('./classifier-thread.ts', import.meta.url).href);
  const script = `import(${JSON.stringify(tsx)}).then(({ register }) => { register(); return import(${file}); })`;
  return new Worker(script, { ...options, eval: true });
}

/**
 * Classifies SQL texts in a background thread, if they would block the main thread for too long or overflow its stack.
 * The thread starts with the first such text. If the thread fails or exits, all pending requests are rejected.
 */
export class BackgroundThread {
  #worker: Worker | undefined;
  #known = new Map<number, SafetyNames>();
  readonly #waiting = new Map<number, Waiting>();
  #id = 0;
  #idle: NodeJS.Timeout | undefined;

  classify(
    classifier: number,
    names: { readonly safety: SafetyNames; readonly followsLocks: boolean },
    text: Uint8Array,
    reading: LexicalSettings,
  ): Promise<BackgroundResult> {
    const worker = (this.#worker ??= this.#start());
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

  #start(): Worker {
    const worker = startWorker();
    // An idle thread must not keep the process alive.
    worker.unref();
    worker.on('message', (answer: Answer) => this.#onAnswer(answer));
    worker.on('error', (error) => this.#onWorkerLost(worker, error instanceof Error ? error.message : String(error)));
    worker.on('exit', () => this.#onWorkerLost(worker, 'the thread that parses long queries has exited'));
    return worker;
  }

  #onAnswer(answer: Answer): void {
    const waiting = this.#waiting.get(answer.id);
    if (waiting === undefined) return;
    if (answer.type === 'some') {
      waiting.statements.push(...answer.statements);
      return;
    }
    this.#waiting.delete(answer.id);
    if (answer.type === 'failed') waiting.reject(new ClassificationFailure(answer.reason));
    else waiting.resolve(answer.type === 'all' ? waiting.statements : undefined);
    if (this.#waiting.size === 0) this.#idle = setTimeout(() => this.#end(), IDLE_TIMEOUT_MS).unref();
  }

  #end(): void {
    const worker = this.#worker;
    if (worker === undefined) return;
    this.#forget();
    void worker.terminate();
  }

  #onWorkerLost(worker: Worker, reason: string): void {
    if (worker !== this.#worker) return;
    this.#forget();
    const waiting = [...this.#waiting.values()];
    this.#waiting.clear();
    for (const { reject } of waiting) reject(new ClassificationFailure(reason));
  }

  #forget(): void {
    this.#worker = undefined;
    this.#known = new Map();
  }
}

/**
 * Returns the text in a SharedArrayBuffer, copying it if necessary. ClientStream receives long texts directly into
 * shared memory.
 */
function shared(text: Uint8Array): Uint8Array {
  if (text.buffer instanceof SharedArrayBuffer) return new Uint8Array(text.buffer, text.byteOffset, text.length);
  const copy = new Uint8Array(new SharedArrayBuffer(text.length));
  copy.set(text);
  return copy;
}
