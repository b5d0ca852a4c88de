import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import { PendingRequests } from '../../runtime/pending-requests.ts';
import type { HistoryMessage, PeerMessage } from '../messages.ts';

type HistoryPart = Pick<HistoryMessage, 'pieces' | 'end' | 'after' | 'databases'>;

interface HistoryRequest {
  readonly database: string;
  readonly after: LogIndex;
  readonly limit: number;
  readonly headersOnly: boolean;
  /** Whether the donor must restart at `after`, instead of continuing after its previous reply. */
  readonly fresh: boolean;
}

/** No donor can supply the requested history at the moment. */
export class NoDonor extends Error {
  override readonly name = 'NoDonor';
  /** The donors that reported that their history begins after the requested index. */
  readonly gone: ReadonlySet<NodeId>;

  constructor(message: string, gone: ReadonlySet<NodeId>) {
    super(message);
    this.gone = gone;
  }
}

/** The database has been dropped, so its transactions up to log index `upTo` are not needed. */
export class DroppedDatabase extends Error {
  override readonly name = 'DroppedDatabase';
  readonly upTo: LogIndex;

  constructor(message: string, upTo: LogIndex) {
    super(message);
    this.upTo = upTo;
  }
}

class Gone extends Error {
  override readonly name = 'Gone';
}

/** Requests history from donors, one request at a time. It keeps using a donor for as long as that donor replies. */
export class HistoryClient {
  readonly #send: (to: NodeId, message: PeerMessage) => boolean;
  /** Returns the possible donors, in order of preference. */
  readonly #donors: () => readonly NodeId[];
  readonly #timeout: number;
  readonly #requests = new PendingRequests<HistoryMessage>();
  /** The donor that last replied, for each database. That donor can continue reading where it stopped. */
  readonly #current = new Map<string, NodeId>();

  /** `timeout` limits the wait for one reply, in milliseconds. */
  constructor(options: {
    send: (to: NodeId, message: PeerMessage) => boolean;
    donors: () => readonly NodeId[];
    timeout: number;
  }) {
    this.#send = options.send;
    this.#donors = options.donors;
    this.#timeout = options.timeout;
  }

  /**
   * Tries the donors in order. Rejects with NoDonor, which lists each donor's reason, if all fail. Rejects with
   * DroppedDatabase as soon as a donor reports that the database was dropped.
   */
  async read(request: HistoryRequest): Promise<HistoryPart> {
    const current = this.#current.get(request.database);
    const donors = this.#donors();
    const ordered =
      current !== undefined && donors.includes(current) ? [current, ...donors.filter((d) => d !== current)] : donors;
    const reasons: string[] = [];
    const gone = new Set<NodeId>();
    for (const donor of ordered) {
      try {
        const fresh = request.fresh || donor !== this.#current.get(request.database);
        const answer = await this.#request(donor, { ...request, fresh });
        this.#current.set(request.database, donor);
        return answer;
      } catch (error) {
        // The donor may have sent a reply that did not arrive in time. Forget the donor, so that the next request is
        // `fresh`. The donor then reads from `request.after` again, instead of skipping the part that it has already
        // sent.
        this.#current.delete(request.database);
        if (error instanceof DroppedDatabase) throw error;
        if (error instanceof Gone) gone.add(donor);
        reasons.push((error as Error).message);
      }
    }
    throw new NoDonor(reasons.length === 0 ? 'no member of the cluster is reachable' : reasons.join('; '), gone);
  }

  /**
   * Switches a database to the next donor, in the order of node IDs. The caller must set `fresh` in its next request,
   * so that the new donor starts at the requested index.
   */
  changeDonor(database: string): void {
    const donors = this.#donors().toSorted((a, b) => a - b);
    const current = this.#current.get(database) ?? 0;
    const next = donors.find((donor) => donor > current) ?? donors.at(0);
    if (next !== undefined) this.#current.set(database, next);
  }

  forgetDatabase(database: string): void {
    this.#current.delete(database);
  }

  /** Whether a donor reports that the database has been dropped. */
  async isDropped(database: string, after: LogIndex): Promise<boolean> {
    try {
      await this.read({ database, after, limit: 1, headersOnly: true, fresh: true });
      return false;
    } catch (error) {
      return error instanceof DroppedDatabase;
    }
  }

  async #request(donor: NodeId, request: HistoryRequest): Promise<HistoryPart> {
    const send = (id: number): boolean => this.#send(donor, { t: 'history', id, ...request });
    const { pieces, end, after, error, gone, dropped, databases } = await this.#requests.ask(
      donor,
      this.#timeout,
      send,
    );
    if (error === undefined)
      return { pieces, end, ...(after !== undefined && { after }), ...(databases && { databases }) };
    if (dropped !== undefined) throw new DroppedDatabase(error, dropped);
    throw new (gone === true ? Gone : Error)(`node ${donor}: ${error}`);
  }

  onAnswer(from: NodeId, message: HistoryMessage): void {
    this.#requests.onAnswer(from, message.id, message);
  }

  /** Fails the requests to a donor whose link has broken, so that the next donor is tried at once. */
  onDown(peer: NodeId): void {
    this.#requests.onLinkDown(peer);
  }
}
