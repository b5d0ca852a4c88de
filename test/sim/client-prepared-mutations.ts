const CLIENT_PREPARED = 'src/commit/core/client-prepared.ts';
const PARTICIPANT = 'src/commit/core/participant.ts';
const LOG_STATE = 'src/commit/core/log-state.ts';
const PEERS = 'src/cluster/core/peer-transactions.ts';
const FINISHER = 'src/cluster/core/finisher.ts';

/** Deliberate faults in the clients' own two-phase commit; see mutations.ts. */
export const CLIENT_PREPARED_MUTATIONS = [
  {
    name: 'client-prepared: ends with its epoch',
    edits: [[PARTICIPANT, "if (t.state === 'prepared' && this.#view.isClientPrepared(t.gid)) return;", '']],
  },
  {
    name: 'client-prepared: is left out of snapshots',
    edits: [[LOG_STATE, 'new ClientPreparedTransactions(snapshot.parked)', 'new ClientPreparedTransactions()']],
  },
  {
    name: 'client-prepared: others commit while no holder votes',
    edits: [[CLIENT_PREPARED, 'one.holders.length > 0 && !hasHolderAmong(one, members)', 'false']],
  },
  {
    name: 'client-prepared: a member that lacks it writes on after its COMMIT',
    edits: [[CLIENT_PREPARED, 'index !== undefined && committed < index', 'false']],
  },
  {
    name: 'client-prepared: a copy counts as a holder',
    edits: [[PEERS, "return held.filter((gid) => this.#participant.state(gid) !== 'prepared');", 'return [];']],
  },
  {
    name: 'client-prepared: SERIALIZABLE transactions continue on another node',
    edits: [[LOG_STATE, 'if (!this.#clientPrepared.areReadsKnownTo(node)) return false;', '']],
  },
  {
    name: 'client-prepared: two have one name',
    edits: [[LOG_STATE, 'this.#clientPrepared.named(name) !== undefined', 'false']],
  },
  {
    name: 'client-prepared: two clients are told that they have ended it',
    edits: [[FINISHER, 'finishedBy === this.#settings.self && ', '']],
  },
] as const;
