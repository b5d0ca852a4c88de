import { PUBLICATION } from '../../catalog/install.ts';
import { checksumRecord } from '../../commit/checksum.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { ConnectionOptions } from '../../postgres/connection.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { EarlySummary } from '../audit/spool-summary.ts';
import type { UnpreparedTransactions } from '../commit/unprepared-transactions.ts';
import type { ReplicaEvents } from '../events.ts';
import type { Offers } from '../head-start/offers.ts';
import { Decoder, type DecoderOptions } from './decoder.ts';
import type { KnownSchema } from '../databases/known-schema.ts';
import type { Notifications } from '../notifications.ts';
import type { EarlyScan } from '../row-locks/early-scan.ts';
import type { LockCompletion } from '../row-locks/lock-completion.ts';
import type { OwnTransactions } from './own-transactions.ts';
import type { TransactionSpool } from './spool.ts';
import { STALE_SNAPSHOT } from './stale-snapshots.ts';
import type { Streamed } from './streamed-transactions.ts';
import { NOT_STREAMED_YET, notStreamed, positionAfter, undecodable } from './undecodable.ts';
import { replacementTest } from './walsender-replacement.ts';

/** Most of these options are passed on from DatabaseReplicaOptions. */
export interface SpoolingDecoderOptions extends Pick<
  DecoderOptions,
  'subtransactions' | 'secrets' | 'schemaChangedSince'
> {
  readonly connection: ConnectionOptions;
  readonly slot: string;
  readonly control: ControlClient;
  readonly spool: TransactionSpool;
  readonly offers: Offers;
  readonly schema: KnownSchema;
  readonly locks: LockCompletion;
  readonly notifications: Notifications;
  readonly key: string;
  readonly own: OwnTransactions;
  readonly unprepared: UnpreparedTransactions;
  readonly events: Pick<ReplicaEvents, 'decoding' | 'partlyDecoded' | 'undecodable' | 'bypass' | 'usesSchema'>;
  readonly isQuiet: boolean;
  readonly onLargeStream: () => void;
  readonly closed: (error: Error) => void;
  readonly log: Logger;
}

const PREPARED_AS =
  'SELECT gid FROM pg_catalog.pg_prepared_xact() WHERE transaction OPERATOR(pg_catalog.=) $1::pg_catalog.xid';
/** The minimum milliseconds between two queries that check whether a large transaction is prepared. */
const QUERY_INTERVAL = 100;

/** Creates a decoder that writes one database's local transactions to the spool, where other nodes fetch them. */
export function spoolingDecoder(options: SpoolingDecoderOptions): Decoder {
  const { connection, slot, spool, offers, schema, locks } = options;
  const { key, own, events, closed, log } = options;
  let nextQueryAt = 0;
  const offerIfPrepared = async (xid: number): Promise<void> => {
    if (performance.now() < nextQueryAt) return;
    nextQueryAt = Infinity;
    const answer = await options.control.ask<{ gid: Gid }>(PREPARED_AS, [String(xid)]).catch((error: unknown) => {
      log.warn({ err: error, xid }, 'could not check whether a large transaction is prepared');
    });
    nextQueryAt = performance.now() + QUERY_INTERVAL;
    const gid = answer?.rows.at(0)?.gid;
    if (gid !== undefined && decoder.offer(xid, gid)) events.partlyDecoded(gid, key);
  };
  const scans = new WeakMap<Streamed, EarlyScan>();
  const onBlock = (streamed: Streamed): void => {
    offers.onBlock(streamed, key);
    const from = offers.searchFrom(streamed.name);
    if (from === undefined) return;
    const sent = (): EarlySummary => new EarlySummary(spool, offers, () => streamed.name);
    scans.getOrInsertComputed(streamed, ({ xid }) => locks.earlyScan(xid, from, sent())).advance();
  };
  const decoder = new Decoder({
    connection,
    slot,
    publication: PUBLICATION,
    statusInterval: 1000,
    isQuiet: options.isQuiet,
    needsReplacement: replacementTest(options.control, slot, log),
    streams: offers.store,
    onBlock,
    isTentative: (streamed) => offers.isTentative(streamed),
    subtransactions: options.subtransactions,
    positionAfter: (xid) => positionAfter(options.control, xid),
    secrets: options.secrets,
    schemaChangedSince: options.schemaChangedSince,
    onLargeStream: options.onLargeStream,
    handlers: {
      wants: (gid) => own.wants(gid, key),
      mayCommit: (gid) => own.mayCommit(gid),
      changes: (gid, records) => {
        if (spool.append(gid, records)) return true;
        const resume = () => decoder.resume();
        spool.settled(gid).then(resume, (error: unknown) => {
          log.error({ err: error, gid }, 'could not spool the changes of a transaction');
          resume();
        });
        return false;
      },
      decoding: () => events.decoding(key),
      large: (xid) => void offerIfPrepared(xid),
      ...commitEffects(options),
      prepared: (gid, checksum, xid, to, isUnprepared, streamed) => {
        schema.prepared(gid);
        // Report an unsupported feature here. Normally a peer gets the error when it reads the spool, but there is no
        // such peer if this node is the only member.
        const failure = spool.failureOf(gid);
        if (failure?.sqlstate === '0A000') events.undecodable(gid, failure);
        const possible = own.possibleLocks(gid);
        if (possible !== undefined)
          return void locks.complete(
            gid,
            checksum,
            { ...possible, xid, to, isUnprepared },
            streamed && scans.get(streamed),
          );
        spool.append(gid, checksumRecord(gid, checksum));
        own.onDecoded(gid, key, spool.complete(gid));
      },
      bypass: (xid, relations, end) => events.bypass({ key, name: connection.database }, xid, relations, end),
      ...refusals(options),
      closed,
    },
  });
  return decoder;
}

/**
 * Returns the decoder callbacks that register work for a transaction's commit. Only the commit or rollback removes such
 * an entry, so a transaction that has already ended gets none.
 */
function commitEffects(
  options: SpoolingDecoderOptions,
): Pick<DecoderOptions['handlers'], 'ddl' | 'nestedDdl' | 'names' | 'roles' | 'notifies'> {
  const { own, schema, notifications, events, key } = options;
  const ddl = (gid: Gid, isNested = false): void => {
    if (!own.mayCommit(gid)) return;
    schema.add(gid);
    events.usesSchema(gid, key, isNested ? 'nested statement' : 'statement');
  };
  return {
    ddl,
    nestedDdl: (gid) => ddl(gid, true),
    names: (gid, use) => events.usesSchema(gid, key, use),
    roles: (gid) => {
      if (own.mayCommit(gid)) schema.addRoleChange(gid);
    },
    notifies: (gid, messages) => {
      if (own.mayCommit(gid)) for (const message of messages) notifications.add(gid, message);
    },
  };
}

/** Returns the decoder callbacks that fail a transaction whose changes cannot be decoded or sent to the peers. */
function refusals(options: SpoolingDecoderOptions): Pick<DecoderOptions['handlers'], 'undecodable' | 'notStreaming'> {
  const { connection, spool, own, unprepared, key, events, log } = options;
  const fail = (gid: Gid, error: PgError): void => {
    spool.fail(gid, error);
    events.undecodable(gid, error);
    // Report the transaction as decoded, so that its spool entry is released even if it was already aborted.
    own.onDecoded(gid, key, spool.complete(gid));
  };
  return {
    undecodable: (error, xid, gid) => {
      log.warn({ err: error, database: connection.database, xid, gid }, 'PostgreSQL could not decode a transaction');
      if (gid !== undefined) fail(gid, error === STALE_SNAPSHOT ? error : undecodable(error));
    },
    notStreaming: (xid, hasEnded) => {
      for (const [gid, database] of unprepared.all) {
        if (database !== key || !own.wants(gid, key)) continue;
        spool.begin(gid);
        fail(gid, hasEnded ? NOT_STREAMED_YET : notStreamed(xid));
      }
    },
  };
}
