// The functions that examine a whole text, and run in the threads of background.ts if it is long.
import { MAX_EXAMINED, MAX_PARSED, THREADS } from './background.ts';
import { classify } from './classify.ts';
import { readIndexStatement } from './jobs/index-statement.ts';
import { onOtherTable, withIndexName, withLocation, withoutConcurrently, withTable } from './jobs/job-texts.ts';
import { sourceFactsOf } from './routine-source.ts';
import { concernedRelations } from './schema/concerned-relations.ts';
import { nestedTextOrError } from './schema/nested-text.ts';
import { replayFactsOf } from './schema/replay-facts.ts';
import { withoutPassword } from './schema/role-password.ts';
import { factsOf } from './schema/statement-facts.ts';
import { findEffects } from './session-effects.ts';
import { sessionValues } from './session-values.ts';
import { concernsXids } from './stored-xids.ts';
import { readable, type LexicalSettings } from './text/reading.ts';

/**
 * Each function takes the text first. Its other parameters and its result must be plain data, and a Buffer arrives as a
 * Uint8Array. `limit` is the length of the longest text that the main thread handles.
 */
export const ANALYSES = {
  concernedRelations: { run: concernedRelations, limit: MAX_PARSED },
  withoutPassword: { run: withoutPassword, limit: MAX_PARSED },
  sessionValues: { run: sessionValues, limit: MAX_PARSED },
  statementFacts: { run: factsOf, limit: MAX_PARSED },
  replayFacts: { run: replayFactsOf, limit: MAX_PARSED },
  nestedText: { run: nestedTextOrError, limit: MAX_PARSED },
  kind: { run: (text: string) => classify(text)?.at(0)?.kind, limit: MAX_PARSED },
  indexStatement: { run: readIndexStatement, limit: MAX_PARSED },
  onOtherTable: { run: onOtherTable, limit: MAX_PARSED },
  withIndexName: { run: withIndexName, limit: MAX_PARSED },
  withLocation: { run: withLocation, limit: MAX_PARSED },
  withoutConcurrently: { run: withoutConcurrently, limit: MAX_PARSED },
  withTable: { run: withTable, limit: MAX_PARSED },
  sourceFacts: { run: sourceFactsOf, limit: MAX_EXAMINED },
  concernsXids: { run: concernsXids, limit: MAX_EXAMINED },
  sessionEffects: {
    run: (text: Uint8Array, reading: LexicalSettings) => findEffects(readable(text, reading)),
    limit: MAX_EXAMINED,
  },
} as const;

export type AnalysisName = keyof typeof ANALYSES;
export type ParametersOf<Name extends AnalysisName> = Parameters<(typeof ANALYSES)[Name]['run']>;
export type ResultOf<Name extends AnalysisName> = ReturnType<(typeof ANALYSES)[Name]['run']>;

/**
 * Returns the result of an analysis, or a promise of it if the text is long. That promise rejects if the thread fails,
 * or if `signal` stops it.
 */
export function analyze<Name extends AnalysisName>(
  name: Name,
  parameters: ParametersOf<Name>,
  signal?: AbortSignal,
): ResultOf<Name> | Promise<ResultOf<Name>> {
  const { run, limit } = ANALYSES[name];
  if (parameters[0].length > limit) return THREADS.analyze(name, parameters, signal) as Promise<ResultOf<Name>>;
  return (run as (...given: readonly unknown[]) => unknown)(...parameters) as ResultOf<Name>;
}
