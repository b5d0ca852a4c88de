/** The value of an environment variable, or else `otherwise`. */
export const numberFrom = (variable: string, otherwise: number): number => Number(process.env[variable] ?? otherwise);

/** The seed from which every test derives its own. It is constant; only `npm run test:long` draws new ones. */
export const RUN_SEED = numberFrom('PGMM_TEST_SEED', 1);

/** The value of an environment variable, or else the seed of the run. */
export const seedFrom = (variable: string): number => numberFrom(variable, RUN_SEED);
