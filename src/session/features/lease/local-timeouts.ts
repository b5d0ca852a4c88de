import { Needle } from '../../../runtime/needle.ts';

const SUFFIXES = ['_timeout', '_TIMEOUT'].map((suffix) => new Needle(suffix));
/** The number of bytes that are examined before and after each occurrence of "_timeout". */
const AROUND = 100;
const SETS_LOCALLY = /(?:\blocal\s+"?|set_config\s*\(\s*')(?:lock|statement)_timeout/i;

/** Whether a text may set lock_timeout or statement_timeout for the current transaction only. */
export const setsLocalTimeout = (bytes: Buffer, start: number, end: number): boolean =>
  SUFFIXES.some((suffix) => {
    for (let at = suffix.find(bytes, start, end); at >= 0; at = suffix.find(bytes, at + 1, end))
      if (SETS_LOCALLY.test(bytes.toString('latin1', Math.max(start, at - AROUND), Math.min(end, at + AROUND))))
        return true;
    return false;
  });
