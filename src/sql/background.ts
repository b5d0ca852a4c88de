import { extname } from 'node:path';
import { Worker } from 'node:worker_threads';
import type { Statement } from './classify.ts';
import type { SafetyNames } from './names.ts';
import type { LexicalSettings } from './text/reading.ts';

/**
 * The longest texts, in bytes, that the lexer and the parser handle on the main thread. All sessions of the process
 * wait meanwhile: about 8 ns per byte for the lexer, and 150 ns for the parser.
 */
export const MAX_EXAMINED = 256 * 1024;
export const MAX_PARSED = 16 * 1024;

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
  readonly classifier: number;
  readonly text: Uint8Array;
  readonly reading: LexicalSettings;
}

/** Asks for the result of a function in analyses.ts. */
export interface AnalysisRequest {
  readonly type: 'analysis';
  readonly name: string;
  readonly parameters: readonly unknown[];
}

interface SyntaxFailure {
  readonly type: 'syntax-error';
}

export type Answer =
  | { readonly type: 'some'; readonly statements: readonly Statement[] }
  | { readonly type: 'all' }
  | { readonly type: 'result'; readonly value: unknown }
  | SyntaxFailure
  | { readonly type: 'failed'; readonly reason: string };

export type BackgroundResult =
  { readonly type: 'statements'; readonly statements: readonly Statement[] } | SyntaxFailure;

/** The background thread could not classify or analyze a text. */
class BackgroundFailure extends Error {}

interface Text {
  readonly classifier: number;
  readonly names: { readonly safety: SafetyNames; readonly followsLocks: boolean };
  readonly text: Uint8Array;
  readonly reading: LexicalSettings;
}

interface Task {
  readonly send: (thread: Thread) => void;
  readonly statements: Statement[];
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: BackgroundFailure) => void;
}

interface Thread {
  readonly worker: Worker;
  /** The names that the thread has for each classifier. */
  readonly known: Map<number, SafetyNames>;
  task?: Task | undefined;
  idle?: NodeJS.Timeout;
}

/**
 * The thread's stack size in megabytes. PostgreSQL accepts expressions some thousand levels deep (max_stack_depth), and
 * the parser needs about 300 bytes for each level.
 */
const STACK_SIZE_MB = 64;

/** Further texts wait until one of these threads is free. */
const MAX_THREADS = 8;
/** The milliseconds for which a text waits for a busy thread. Starting another takes about as long. */
const PATIENCE = 200;

/** The idle time in milliseconds after which a thread is terminated to free its memory. */
const IDLE_TIMEOUT_MS = 30_000;

function startWorker(): Worker {
  const file = new URL(`./classifier-thread${extname(import.meta.url)}`, import.meta.url);
  return new Worker(file, { resourceLimits: { stackSizeMb: STACK_SIZE_MB } });
}

/**
 * Classifies or analyzes SQL texts in background threads, if they would block the main thread for too long or overflow
 * its stack. A thread handles one text at a time, because the parser can be stopped only together with its thread.
 */
class BackgroundThreads {
  readonly #threads = new Set<Thread>();
  readonly #queue = new Set<Task>();
  #growth: NodeJS.Timeout | undefined;

  classify({ classifier, names, text, reading }: Text, signal?: AbortSignal): Promise<BackgroundResult> {
    const request: Request = { type: 'request', classifier, text: shared(text), reading };
    const send = ({ worker, known }: Thread): void => {
      if (known.get(classifier) !== names.safety) {
        known.set(classifier, names.safety);
        worker.postMessage({ type: 'names', classifier, ...names } satisfies NamesMessage);
      }
      worker.postMessage(request);
    };
    return this.#submit(send, signal) as Promise<BackgroundResult>;
  }

  analyze(name: string, given: readonly unknown[], signal?: AbortSignal): Promise<unknown> {
    const parameters = given.map((one) => (one instanceof Uint8Array ? shared(one) : one));
    const request: AnalysisRequest = { type: 'analysis', name, parameters };
    return this.#submit(({ worker }) => worker.postMessage(request), signal);
  }

  #submit(send: Task['send'], signal: AbortSignal | undefined): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const task: Task = { send, statements: [], resolve, reject };
      signal?.addEventListener('abort', () => this.#abandon(task));
      this.#queue.add(task);
      this.#dispatch();
    });
  }

  release(classifier: number): void {
    for (const { known, worker } of this.#threads)
      if (known.delete(classifier)) worker.postMessage({ type: 'release', classifier } satisfies ReleaseMessage);
  }

  #abandon(task: Task): void {
    const reason = 'the text is no longer needed';
    if (this.#queue.delete(task)) task.reject(new BackgroundFailure(reason));
    for (const thread of this.#threads) if (thread.task === task) this.#end(thread, reason);
  }

  #dispatch(): void {
    for (const task of this.#queue) {
      if (this.#threads.size === 0) this.#start();
      const free = [...this.#threads].find((thread) => thread.task === undefined);
      if (free === undefined) break;
      this.#queue.delete(task);
      this.#run(free, task);
      clearTimeout(this.#growth);
      this.#growth = undefined;
    }
    if (this.#queue.size === 0 || this.#threads.size === MAX_THREADS) return;
    this.#growth ??= setTimeout(() => {
      this.#growth = undefined;
      if (this.#queue.size > 0) this.#start();
      this.#dispatch();
    }, PATIENCE).unref();
  }

  #run(thread: Thread, task: Task): void {
    clearTimeout(thread.idle);
    thread.task = task;
    task.send(thread);
  }

  #start(): void {
    const worker = startWorker();
    const thread: Thread = { worker, known: new Map() };
    this.#threads.add(thread);
    // An idle thread must not keep the process alive.
    worker.unref();
    worker.on('message', (answer: Answer) => this.#onAnswer(thread, answer));
    worker.on('error', (error) => this.#end(thread, error instanceof Error ? error.message : String(error)));
    worker.on('exit', () => this.#end(thread, 'the thread that parses long queries has exited'));
  }

  #onAnswer(thread: Thread, answer: Answer): void {
    const { task } = thread;
    if (task === undefined) return;
    if (answer.type === 'some') {
      task.statements.push(...answer.statements);
      return;
    }
    thread.task = undefined;
    if (answer.type === 'failed') task.reject(new BackgroundFailure(answer.reason));
    else if (answer.type === 'result') task.resolve(answer.value);
    else task.resolve(answer.type === 'all' ? { type: 'statements', statements: task.statements } : answer);
    thread.idle = setTimeout(() => this.#end(thread, 'the thread was idle'), IDLE_TIMEOUT_MS).unref();
    this.#dispatch();
  }

  #end(thread: Thread, reason: string): void {
    if (!this.#threads.delete(thread)) return;
    clearTimeout(thread.idle);
    thread.task?.reject(new BackgroundFailure(reason));
    thread.task = undefined;
    void thread.worker.terminate();
    this.#dispatch();
  }
}

export const THREADS = new BackgroundThreads();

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
