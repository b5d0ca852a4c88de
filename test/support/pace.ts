import { setTimeout as sleep } from 'node:timers/promises';

/**
 * The pause of a background client between two transactions. Without it a few clients take the whole machine, and every
 * restart and copy that a test waits for takes several times as long.
 */
export const pace = (): Promise<void> => sleep(30);
