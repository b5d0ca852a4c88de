import { mentionsLocks, wordsOf } from './advisory-locks/advisory.ts';
import { findEffects, type TextEffects } from './session-effects.ts';
import { comparesXmin, UNREPEATABLE } from './unrepeatable.ts';

/** What the schema model needs to know about the body of a routine, or the symbol of a compiled function. */
export interface SourceFacts {
  /** The distinct words. */
  readonly words: readonly string[];
  readonly mentionsLocks: boolean;
  /** Whether the source matches `UNREPEATABLE`. */
  readonly isUnrepeatable: boolean;
  readonly comparesXmin: boolean;
  /** Undefined unless the language is SQL or PL/pgSQL. */
  readonly effects: TextEffects | undefined;
}

export const sourceFactsOf = (source: string, language: string): SourceFacts => ({
  words: [...new Set(wordsOf(source))],
  mentionsLocks: mentionsLocks(source),
  isUnrepeatable: UNREPEATABLE.test(source),
  comparesXmin: comparesXmin(source),
  effects: language === 'sql' || language === 'plpgsql' ? findEffects(Buffer.from(source), true) : undefined,
});
