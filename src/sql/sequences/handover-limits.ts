/** The most sequences that are handed over for one statement. Each handover takes a commit. */
export const MAX_HANDOVERS = 32;

/** Whether the body of a routine or DO block reads the positions of sequences that it chooses as it runs. */
export const readsAnyPosition = (body: string): boolean =>
  /\blast_value\b(?!\s*\()|(?<!multimaster\.)\bpg_sequence_last_value\b/i.test(body) &&
  /\b(?:execute|pg_class)\b|(?<!multimaster\.)\bpg_sequences\b/i.test(body);
