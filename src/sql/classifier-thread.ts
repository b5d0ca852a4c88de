import { parentPort } from 'node:worker_threads';
import pLimit from 'p-limit';
import { ANALYSES } from './analyses.ts';
import type { AnalysisRequest, Answer, NamesMessage, ReleaseMessage, Request } from './background.ts';
import { NOTHING_HIDDEN } from './advisory-locks/advisory.ts';
import { classifyLong } from './classify-long.ts';
import type { KnownNames } from './classify-long.ts';
import type { Statement } from './classify.ts';
import { hashNames } from './names.ts';
import { loadParser } from './text/parser.ts';
import { showSourcesInStackTraces } from '../runtime/stack-traces.ts';

/** The entry point of the thread that classifies or analyzes long or deeply nested texts; see background.ts. */

showSourcesInStackTraces();

/** The maximum number of statements in one reply, so that the receiver can serve its sessions between replies. */
const STATEMENTS_PER_REPLY = 500;

const names = new Map<number, KnownNames>();

function classifyRequest({ classifier, text, reading }: Request): Statement[] | undefined | string {
  const known = names.get(classifier);
  if (known === undefined) return 'could not find the catalog names of the database';
  try {
    return classifyLong(text, reading, known);
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

function analyzeRequest({ name, parameters }: AnalysisRequest): Answer {
  const run = ANALYSES[name as keyof typeof ANALYSES].run as (...given: readonly unknown[]) => unknown;
  try {
    return { type: 'result', value: run(...parameters) };
  } catch (error) {
    return { type: 'failed', reason: error instanceof Error ? error.message : String(error) };
  }
}

type Message = NamesMessage | ReleaseMessage | Request | AnalysisRequest;

async function handleMessage(message: Message): Promise<void> {
  if (message.type === 'release') return void names.delete(message.classifier);
  if (message.type === 'names') {
    const { safety, followsLocks } = message;
    const hidden = followsLocks ? (safety.hiddenAdvisory ?? NOTHING_HIDDEN) : undefined;
    names.set(message.classifier, { hashes: hashNames(safety, followsLocks), hidden });
    return;
  }
  await loadParser();
  const answer = (one: Answer): void => parentPort?.postMessage(one);
  if (message.type === 'analysis') {
    answer(analyzeRequest(message));
    return;
  }
  const result = classifyRequest(message);
  if (typeof result === 'string') answer({ type: 'failed', reason: result });
  else if (result === undefined) answer({ type: 'syntax-error' });
  else {
    for (let at = 0; at < result.length; at += STATEMENTS_PER_REPLY)
      answer({ type: 'some', statements: result.slice(at, at + STATEMENTS_PER_REPLY) });
    answer({ type: 'all' });
  }
}

const queue = pLimit(1);
parentPort?.on('message', (message: Message) => {
  void queue(handleMessage, message);
});
