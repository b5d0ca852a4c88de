import * as z from 'zod';
import type { CommandService } from '../../cluster/links/command-channel.ts';
import { operation } from '../comparison/verify/service.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { FLUSH_WAL } from '../../postgres/flush-wal.ts';
import { readPostgresIdentity } from '../../replication/postgres-identity.ts';
import { formatLsn } from '../../runtime/ids.ts';
import { readSenders, stopWaitingForStandbys } from './senders.ts';

export const STANDBY_SERVICE = 'standby';

interface Options {
  readonly withServer: <Result>(work: (client: ControlClient) => Promise<Result>) => Promise<Result>;
  /** See `EarlyWrites.beforeCopy`. */
  readonly beforeCopy: () => Promise<void>;
}

const DROP_SLOT = `SELECT active, CASE WHEN NOT active THEN pg_catalog.pg_drop_replication_slot(slot_name) END
FROM pg_catalog.pg_replication_slots WHERE slot_name = $1 AND slot_type = 'physical'`;

/** What a node does for a standby of its server that joins the cluster. The operations are in the peer protocol. */
export class StandbyService implements CommandService {
  readonly #options: Options;

  readonly operations = {
    /**
     * Returns the position that the standby must replay. A later commit is either in the decision log, from which the
     * new node catches up, or raises the alarm for a write that has bypassed the proxy.
     */
    position: operation(z.null(), async () => {
      await this.#options.withServer((client) => client.ask(FLUSH_WAL));
      await this.#options.beforeCopy();
      return await this.#options.withServer(async (client) => {
        const { timeline, flushed, mark } = await readPostgresIdentity(client);
        return { timeline, lsn: formatLsn(flushed), log: mark?.log, standbys: (await readSenders(client)).standbys };
      });
    }),
    /** Lets commits continue without the standby of this application name. Returns lines for the operator. */
    release: operation(z.string(), (name) =>
      this.#options.withServer(async (client) => {
        const isCandidate = (await readSenders(client)).standbys.some((one) => one.name === name && one.isCandidate);
        return isCandidate ? await stopWaitingForStandbys(client, 1) : [];
      }),
    ),
    /** Drops a physical slot. Returns false while it is in use. */
    dropSlot: operation(z.string(), async (slot) => {
      const { rows } = await this.#options.withServer((client) => client.ask<{ active: boolean }>(DROP_SLOT, [slot]));
      return rows.every(({ active }) => !active);
    }),
  };

  constructor(options: Options) {
    this.#options = options;
  }

  async call(name: string, input?: unknown): Promise<unknown> {
    if (!Object.hasOwn(this.operations, name)) throw new Error(`unknown operation "${name}"`);
    return await this.operations[name as keyof StandbyService['operations']](input as never);
  }

  close(): Promise<void> {
    return Promise.resolve();
  }
}
