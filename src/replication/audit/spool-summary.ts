import { checksumRecord, ChecksumVerifier, type Checksum } from '../../commit/checksum.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { TransactionSpool } from '../decode/spool.ts';
import type { Offers } from '../head-start/offers.ts';
import { SentChangesReader, type SentChanges } from './sent-changes.ts';

type Spool = Pick<TransactionSpool, 'appended'>;

/**
 * Summarizes a transaction's spooled changes for its audit. It verifies them too, so that damage is reported as such,
 * and not as an unsent change.
 */
export class SpoolSummary {
  readonly #expected = { gid: '', members: undefined, isRequired: true };
  readonly #verifier = new ChecksumVerifier(this.#expected);
  readonly #reader = new SentChangesReader();

  get length(): number {
    return this.#verifier.received;
  }

  push(piece: Buffer): void {
    this.#verifier.push(piece);
    this.#reader.push(piece);
  }

  /** Reads the rest of the changes. `decoded` is the checksum of them all. */
  async finish(spool: Spool, gid: Gid, decoded: Checksum): Promise<SentChanges> {
    this.#expected.gid = gid;
    for await (const piece of spool.appended(gid, this.length)) this.push(piece);
    this.#verifier.push(checksumRecord(gid, decoded));
    this.#verifier.finish();
    return this.#reader.finish();
  }
}

/** Summarizes the offered changes of a running transaction. The bytes under one offer's name never change. */
export class EarlySummary {
  readonly #spool: Spool;
  readonly #offers: Pick<Offers, 'offerOf' | 'stands'>;
  readonly #key: () => Gid;
  #read: { readonly name: Gid; readonly summary: SpoolSummary } | undefined;

  /** `key` returns the transaction's name in the spool. */
  constructor(spool: Spool, offers: Pick<Offers, 'offerOf' | 'stands'>, key: () => Gid) {
    this.#spool = spool;
    this.#offers = offers;
    this.#key = key;
  }

  /** Reads what has been offered since the last call. It begins again if the offer has been replaced. */
  async advance(): Promise<void> {
    const offer = this.#offers.offerOf(this.#key());
    if (offer === undefined) return;
    const { name, length } = offer;
    if (this.#read?.name !== name) this.#read = { name, summary: new SpoolSummary() };
    const { summary } = this.#read;
    try {
      for await (const piece of this.#spool.appended(this.#key(), summary.length)) {
        summary.push(piece.subarray(0, length - summary.length));
        if (summary.length === length) break;
      }
    } catch (error) {
      // After a rollback, the bytes of a withdrawn offer can be overwritten or removed during the read.
      if (this.#offers.stands(name)) throw error;
    }
  }

  /** The summary so far, unless a rollback may have undone a part of it. */
  get summary(): SpoolSummary | undefined {
    return this.#read !== undefined && this.#offers.stands(this.#read.name) ? this.#read.summary : undefined;
  }
}
