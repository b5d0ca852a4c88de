/** The version of pgmm. It must match package.json. */
export const VERSION = '0.1.0';
