import type { PgError } from '../../runtime/errors.ts';
import { loadParser } from '../../sql/text/parser.ts';
import { LocalConnectionCounters } from '../access/limits.ts';
import { ClientPort, type ClientAddress } from './client-port.ts';
import type { ListenerTls } from './client-tls.ts';
import type { SessionEvent, Traffic } from '../context.ts';
import { Reception } from './reception.ts';
import type { ReceptionOptions } from './reception.ts';

export interface ListenerOptions extends Omit<ReceptionOptions, 'places' | 'count' | 'worker'> {
  readonly listen: ClientAddress;
  readonly metrics?: {
    readonly count: (event: SessionEvent) => void;
    readonly sessions: (open: number, streams: number) => void;
  };
}

export interface Listener {
  /** Resolves to the port once clients can connect. */
  start(): Promise<number>;
  /**
   * Refuses new clients, and terminates each session with 57P01 when its transaction ends. Connections that remain
   * after `drain` milliseconds are closed.
   */
  stop(drain: number): Promise<void>;
  /**
   * Terminates each existing session with this error once it has no open transaction, without a time limit. Undefined
   * cancels the terminations that are still pending, except those of `stop`.
   */
  drain(error: PgError | undefined): void;
  /** Replaces the certificate for new connections. Undefined turns TLS off for them. */
  renewTls(tls: ListenerTls | undefined): void;
  /** Handles a cancel request. Resolves to false if no session of this node has the process ID and the key. */
  cancel(pid: number, key: Buffer): Promise<boolean>;
  /** Resolves when the reads that transaction blocks have sent without the lease appear in pg_locks. */
  awaitRunningReads(database: string): Promise<void>;
  /** Returns the tables on which open transactions may have used NOWAIT or SKIP LOCKED. An empty name means all. */
  impatientTables(database: string): Promise<string[]>;
  readonly sessions: number;
  readonly addresses: LocalConnectionCounters['addresses'];
  readonly traffic: Readonly<Traffic>;
}

/** Creates a listener whose sessions run in this process, without workers. */
export function createListener(options: ListenerOptions): Listener {
  const places = new LocalConnectionCounters(options.metrics?.sessions);
  const reception = new Reception({ ...options, places, count: options.metrics?.count ?? ((): void => undefined) });
  const port = new ClientPort((socket) => reception.accept(socket));
  return {
    start: async () => {
      await loadParser();
      return await port.open(options.listen);
    },
    stop: async (drain) => {
      reception.refuseNew();
      await port.close();
      await reception.stop(drain);
    },
    drain: (error) => reception.drain(error),
    cancel: (pid, key) => reception.cancel(pid, key),
    awaitRunningReads: (database) => reception.awaitRunningReads(database),
    impatientTables: (database) => reception.impatientTables(database),
    renewTls: (tls) => reception.renewTls(tls),
    get sessions() {
      return places.sessions;
    },
    get addresses() {
      return places.addresses;
    },
    traffic: reception.traffic,
  };
}
