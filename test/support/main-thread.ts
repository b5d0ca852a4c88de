import { vi } from 'vitest';
import { Grammar } from '../../src/sql/text/grammar.ts';
import { Words } from '../../src/sql/text/words.ts';

/**
 * Returns a function that reports the longest text that this thread has parsed since the call, and the furthest offset
 * to which it has split a text into words. `vi.restoreAllMocks` ends the observation.
 */
export function watchMainThread(): () => { parsed: number; scanned: number } {
  const parsers = (['parse', 'scan', 'accepts'] as const).map((method) => vi.spyOn(Grammar.prototype, method));
  const words = vi.spyOn(Words.prototype, 'next');
  return () => ({
    parsed: Math.max(0, ...parsers.flatMap(({ mock }) => mock.calls.map(([text]) => text.length))),
    scanned: words.mock.contexts.reduce<number>((most, one) => Math.max(most, (one as Words).end), 0),
  });
}
