import type { Lease } from '../../src/ports/lease.ts';
import { logIndex } from '../../src/runtime/ids.ts';

const nothing = (): void => undefined;

/** The write lease of a node without competitors, which grants every request at once. */
export const idleLease = (): Lease => ({
  isDefault: true,
  isAvailable: false,
  admit: () => logIndex(1),
  request: () => ({ state: 'granted', renew: nothing, hurry: nothing, end: nothing }),
  claims: {
    schema: () => Promise.resolve(undefined),
    reportWide: nothing,
    open: (_, listener) => ({
      step: (step) => {
        if (step.type === 'ask') listener({ type: 'granted', request: step.request, isHeld: true });
      },
      end: nothing,
    }),
  },
  headStarts: { edition: 0, free: () => undefined },
  migrations: {
    databases: [],
    wait: () => Promise.resolve({ type: 'run' }),
    contested: () => new Promise(nothing),
    stop: nothing,
  },
  schemaWaits: { enter: () => Promise.resolve(true), wait: () => Promise.resolve(true), leave: nothing },
});
