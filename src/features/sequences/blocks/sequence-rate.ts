import { TokenBucket } from '../../../runtime/token-bucket.ts';

/**
 * The rate up to which sequences are kept in time order, unless their order is strict. It limits both the turns at one
 * sequence and a node's requests for handovers, each of which costs a commit.
 */
const BURST = 50;
const PER_SECOND = 5;
/** The burst up to which a sequence is calm. It is well below that after which sessions stop taking turns. */
const CALM_BURST = 20;

/** The number of sequences above which their rates and other recent state are discarded. */
export const MAX_SEQUENCES = 10_000;

export const orderedRate = (): TokenBucket => new TokenBucket(BURST, PER_SECOND);

export const calmRate = (): TokenBucket => new TokenBucket(CALM_BURST, PER_SECOND);
