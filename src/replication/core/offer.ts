import type { Gid, LogIndex } from '../../runtime/ids.ts';

/** The first changes of a running transaction, which the other members may replay (docs/internals/head-start.md). */
export interface Offer {
  /** The name by which the changes are fetched. The bytes under one name never change, and no name is used twice. */
  readonly name: Gid;
  readonly database: string;
  readonly length: number;
  /** The log index of the latest commit that these changes can have seen. */
  readonly dependsOn: LogIndex;
  /** Set once the transaction has a gid, whose changes begin with the offered bytes. `length` is then final. */
  readonly gid?: Gid | undefined;
  /** Whether the origin may not have checked the foreign keys of these changes, and so not have locked the parents. */
  readonly maySkipChecks: boolean;
}

/** Sent from SINCE_0_11 on. */
export type HeadStartMessage =
  | ({ readonly t: 'offer' } & Offer)
  /** Withdraws an offer. */
  | { readonly t: 'offer-end'; readonly name: Gid }
  /** Confirms a withdrawal: no head start of the sender holds locks for this offer, or will take any. */
  | { readonly t: 'offer-ended'; readonly name: Gid };

/** The milliseconds after which an offer is repeated. */
export const REPEAT_INTERVAL = 1000;

/** An offer that is not repeated for this many milliseconds counts as withdrawn. */
export const OFFER_LIFETIME = 5 * REPEAT_INTERVAL;
