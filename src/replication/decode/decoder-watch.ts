import { parseLsn, type Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { ControlClient } from '../../postgres/control-client.ts';

/** How far a walsender has read, and how far it could. */
export interface SenderPosition {
  readonly sent: Lsn;
  readonly flushed: Lsn;
}

export interface DecoderWatchOptions {
  /** Undefined while no walsender has the slot. */
  readonly position: () => Promise<SenderPosition | undefined>;
  /** The walsender is behind and gets on: what it has not sent yet is late, not lost. */
  readonly decoding: () => void;
  readonly log: Logger;
}

const INTERVAL = 1000;

const POSITION = `SELECT w.sent_lsn::pg_catalog.text AS sent, pg_catalog.pg_current_wal_flush_lsn()::pg_catalog.text AS flushed
  FROM pg_catalog.pg_get_replication_slots() s JOIN pg_catalog.pg_stat_get_wal_senders() w ON w.pid = s.active_pid
  WHERE s.slot_name = $1 AND w.sent_lsn IS NOT NULL`;

export async function readSenderPosition(client: ControlClient, slot: string): Promise<SenderPosition | undefined> {
  const query = { name: 'pgmm_sender_position', text: POSITION, values: [slot] };
  const row = (await client.ask<{ sent: string; flushed: string }>(query)).rows.at(0);
  return row && { sent: parseLsn(row.sent), flushed: parseLsn(row.flushed) };
}

/**
 * Tells a walsender that works in silence from one that hangs. It sends nothing while it reads the WAL of other
 * databases, of index builds or of replays; and a new one first reads all since the oldest open transaction began.
 */
export class DecoderWatch {
  readonly #options: DecoderWatchOptions;
  #timer: NodeJS.Timeout | undefined;
  #before: SenderPosition | undefined;
  #isExpected = false;
  #isStopped = false;

  constructor(options: DecoderWatchOptions) {
    this.#options = options;
  }

  /** A commit may wait for the walsender: it is watched until it has read what is being written now. */
  expect(): void {
    this.#isExpected = true;
    this.#lookLater();
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
  }

  #lookLater(): void {
    if (!this.#isStopped) this.#timer ??= setTimeout(() => void this.#look(), INTERVAL);
  }

  async #look(): Promise<void> {
    const { position, decoding, log } = this.#options;
    const before = this.#before;
    const now = await position().catch((error: unknown) => {
      if (!this.#isStopped) log.warn({ err: error }, 'could not query the position of the walsender');
      return before;
    });
    const isBehind = now !== undefined && before !== undefined && now.sent < before.flushed;
    if (isBehind && now.sent !== before.sent) decoding();
    const goesOn = isBehind || this.#isExpected;
    this.#before = goesOn ? now : undefined;
    this.#isExpected = false;
    this.#timer = undefined;
    if (goesOn) this.#lookLater();
  }
}
