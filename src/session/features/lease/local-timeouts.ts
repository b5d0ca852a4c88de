import { TextSearch } from '../../../runtime/text-search.ts';

/** Finds SQL that may set lock_timeout or statement_timeout for the current transaction only. */
export const SETS_LOCAL_TIMEOUT = TextSearch.of(
  /(?:\blocal\s+"?|set_config\s*\(\s*')(?:lock|statement)_timeout/i,
  '_timeout',
  '_TIMEOUT',
);
