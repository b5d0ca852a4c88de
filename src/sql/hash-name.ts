/** Returns the FNV-1a hash of a name. A collision only makes the classification of a statement more cautious. */
export function hashName(name: string): number {
  const bytes = Buffer.from(name, 'utf8');
  let hash = 0x811c9dc5 | 0;
  for (const byte of bytes) hash = Math.imul(hash ^ byte, 0x01000193);
  return hash | 0;
}

/**
 * Whether a name can be recognized reliably in a statement, as a short ASCII name can. Other names have several
 * spellings, because PostgreSQL truncates long names and case-folds non-ASCII letters according to the locale.
 */
export const hasOneSpelling = (name: string): boolean => /^[ -~]{1,59}$/.test(name);

/** Whether a text may contain a name that fails `hasOneSpelling`, or that has a quotation mark. */
export const mayRespellName = (text: string): boolean => /[\u0080-\uffff]|[\w$]{60}|"[^"\n]{60,}"|""/.test(text);
