// The messages by which the turns at sequences move (docs/internals/sequences.md).

/** A turn between two holders. Only they read `state`. */
export interface TurnRecord {
  readonly key: string;
  /** Counts the releases, so that the latest record is known. */
  readonly serial: number;
  /** The view in which it was released. */
  readonly view: number;
  readonly state?: string | undefined;
  /** Set if a node that is no longer a member may have had the turn since. */
  readonly isUncertain?: boolean | undefined;
}

export type ToArbiter =
  /** Asks for a new round, because the sender has none, or may have lost a message. */
  | { readonly type: 'sync' }
  | { readonly type: 'report'; readonly held: readonly string[]; readonly released: readonly TurnRecord[] }
  /** With `isAll`, the request includes every key that the arbiter knows. */
  | { readonly type: 'want'; readonly id: string; readonly keys: readonly string[]; readonly isAll: boolean }
  | {
      readonly type: 'release';
      readonly records: readonly TurnRecord[];
      /** The recalled keys whose position the sender cannot read now. */
      readonly locked: readonly string[];
      /** The keys that no longer name a sequence. */
      readonly obsolete: readonly string[];
    };

export type FromArbiter =
  /** Begins a round. The receiver must report its turns, and ignore the messages of earlier rounds. */
  | { readonly type: 'reset' }
  /**
   * `records` omits the turns that the receiver has, and `kept` lists those of them whose recall is withdrawn.
   * `skipped` lists the locked keys of a request for all.
   */
  | {
      readonly type: 'grant';
      readonly id: string;
      readonly records: readonly TurnRecord[];
      readonly kept: readonly string[];
      readonly skipped: readonly string[];
    }
  | { readonly type: 'recall'; readonly keys: readonly string[] };

export interface TurnEnvelope<Body = ToArbiter | FromArbiter> {
  readonly view: number;
  readonly round: number;
  readonly body: Body;
}
