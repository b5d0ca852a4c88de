/** Returns the reason to refuse a proxy or a router of an earlier release than the last one. */
export const tooOld = (subject: string, programs = 'proxies'): string =>
  `${subject} runs a release before 0.10: upgrade all ${programs} to 0.10 first, ` +
  'or stop them all and upgrade them together';
