import { Needle } from '../../runtime/needle.ts';

const SUFFIXES = ['_timeout', '_TIMEOUT'].map((suffix) => new Needle(suffix));
/** Bytes on each side of a suffix that are examined. */
const AROUND = 100;
const SETS_LOCALLY = /(?:\blocal\s+"?|set_config\s*\(\s*')(?:lock|statement)_timeout/i;

/** True if a text may set one of the timeouts for its transaction only. */
export const setsLocalTimeout = (bytes: Buffer, start: number, end: number): boolean =>
  SUFFIXES.some((suffix) => {
    for (let at = suffix.find(bytes, start, end); at >= 0; at = suffix.find(bytes, at + 1, end))
      if (SETS_LOCALLY.test(bytes.toString('latin1', Math.max(start, at - AROUND), Math.min(end, at + AROUND))))
        return true;
    return false;
  });
