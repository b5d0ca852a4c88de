import { PgError } from '../runtime/errors.ts';
import type { LogIndex, NodeId } from '../runtime/ids.ts';
import type { BulkMessage, PeerMessage } from './messages.ts';
import type { CloneSender, Replica } from './ports.ts';

type Request = Extract<PeerMessage, { t: 'fetch' | 'history' | 'clone' }>;

export interface DonorOptions {
  readonly self: NodeId;
  readonly replica: Pick<Replica, 'readChanges' | 'history'>;
  readonly cloneServer: CloneSender;
  readonly sendBulk: (to: NodeId, message: BulkMessage) => Promise<boolean>;
}

/**
 * Serves the peers' requests for bulk data: the changes of large transactions, history, and copies of this node's data.
 */
export class Donor {
  readonly #options: DonorOptions;

  constructor(options: DonorOptions) {
    this.#options = options;
  }

  serve(to: NodeId, request: Request): Promise<void> {
    switch (request.t) {
      case 'fetch':
        return this.#changes(to, request);
      case 'history':
        return this.#history(to, request);
      case 'clone':
        return this.#clone(to, request);
    }
  }

  /** Sends a piece of the changes of a transaction that originates on this node. */
  async #changes(to: NodeId, { gid, offset, limit }: Extract<Request, { t: 'fetch' }>): Promise<void> {
    const { self, replica, sendBulk } = this.#options;
    try {
      const { bytes, last } = await replica.readChanges(gid, offset, limit, to);
      await sendBulk(to, { gid, offset, bytes, last });
    } catch (error) {
      const reason = `node ${self} does not have the changes of "${gid}": ${(error as Error).message}`;
      const sqlstate = error instanceof PgError ? error.sqlstate : undefined;
      await sendBulk(to, { gid, offset, bytes: new Uint8Array(0), last: true, error: reason, sqlstate });
    }
  }

  /** Sends a returning node the transactions that it has missed. */
  async #history(to: NodeId, request: Extract<Request, { t: 'history' }>): Promise<void> {
    const { replica, sendBulk } = this.#options;
    const { id } = request;
    try {
      await sendBulk(to, { id, ...(await replica.history.read(to, request)) });
    } catch (error) {
      const { name, message, committed: dropped } = error as Error & { committed?: LogIndex };
      const answer = { id, pieces: [], end: true, error: message, gone: name === 'HistoryGone' };
      await sendBulk(to, { ...answer, ...(dropped !== undefined && { dropped }) });
    }
  }

  async #clone(to: NodeId, { id, from, limit, ...copy }: Extract<Request, { t: 'clone' }>): Promise<void> {
    const { cloneServer, sendBulk } = this.#options;
    try {
      const { bytes, end, total } = await cloneServer.read(to, { from, limit, copy });
      await sendBulk(to, { id, clone: bytes, end, total });
    } catch (error) {
      const { message, name } = error as Error;
      const answer = { id, clone: new Uint8Array(0), end: true, total: 0, error: message };
      await sendBulk(to, { ...answer, ...(name === 'IncompatibleServer' && { unlike: true }) });
    }
  }
}
