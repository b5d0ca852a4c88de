/** The second half of the runs of sim.test.ts. A separate file lets both halves run in parallel. */
import { test } from 'vitest';
import { runShare, SEEDS } from './share.ts';

const FIRST = Math.floor(SEEDS / 2) + 1;

test(`the runs from ${FIRST} to ${SEEDS} violate no invariant`, { timeout: 3_600_000 }, () => runShare(FIRST, SEEDS));
