import { parseLsn, type Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import type { ControlClient } from '../../postgres/control-client.ts';

/** The LSN up to which a walsender has read, and the end of the flushed WAL. */
export interface SenderPosition {
  readonly sent: Lsn;
  readonly flushed: Lsn;
}

export interface DecoderWatchOptions {
  /** Queries the walsender's position. Resolves to undefined if no walsender is using the slot. */
  readonly position: () => Promise<SenderPosition | undefined>;
  /** Called when the walsender lags but is making progress, so that commits that wait for it do not time out. */
  readonly decoding: () => void;
  readonly log: Logger;
}

const INTERVAL = 1000;

const POSITION = `SELECT w.sent_lsn::pg_catalog.text AS sent,
  pg_catalog.pg_current_wal_flush_lsn()::pg_catalog.text AS flushed
  FROM pg_catalog.pg_get_replication_slots() s JOIN pg_catalog.pg_stat_get_wal_senders() w ON w.pid = s.active_pid
  WHERE s.slot_name = $1 AND w.sent_lsn IS NOT NULL`;

export async function readSenderPosition(client: ControlClient, slot: string): Promise<SenderPosition | undefined> {
  const query = { name: 'pgmm_sender_position', text: POSITION, values: [slot] };
  const row = (await client.ask<{ sent: string; flushed: string }>(query)).rows.at(0);
  return row && { sent: parseLsn(row.sent), flushed: parseLsn(row.flushed) };
}

/**
 * Polls a walsender's position, to distinguish a silent but busy walsender from a hung one. A walsender sends nothing
 * for WAL that comes from other databases, from index builds or from replays. A new walsender is also silent at first,
 * because it rereads all WAL since the start of the oldest open transaction.
 */
export class DecoderWatch {
  readonly #options: DecoderWatchOptions;
  /** Whether a poll is scheduled or in progress. */
  #isPolling = false;
  #before: SenderPosition | undefined;
  #isExpected = false;
  readonly #lifecycle = new Lifecycle();

  constructor(options: DecoderWatchOptions) {
    this.#options = options;
  }

  /** Polls the walsender's position until it has caught up. Called when a commit may have to wait for it. */
  expect(): void {
    this.#isExpected = true;
    this.#schedulePoll();
  }

  stop(): void {
    this.#lifecycle.stop();
  }

  #schedulePoll(): void {
    if (this.#isPolling) return;
    this.#isPolling = true;
    this.#lifecycle.after(INTERVAL, () => void this.#poll());
  }

  async #poll(): Promise<void> {
    const { position, decoding, log } = this.#options;
    const before = this.#before;
    const now = await position().catch((error: unknown) => {
      if (!this.#lifecycle.isStopped()) log.warn({ err: error }, 'could not query the position of the walsender');
      return before;
    });
    const isBehind = now !== undefined && before !== undefined && now.sent < before.flushed;
    if (isBehind && now.sent !== before.sent) decoding();
    const keepsPolling = isBehind || this.#isExpected;
    this.#before = keepsPolling ? now : undefined;
    this.#isExpected = false;
    this.#isPolling = false;
    if (keepsPolling) this.#schedulePoll();
  }
}
