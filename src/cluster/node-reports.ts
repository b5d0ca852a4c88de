import { isDeepStrictEqual } from 'node:util';
import type { NamedValues } from '../postgres/server-profile.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { NodeReport } from './messages.ts';

export interface NodeReportsOptions {
  readonly describe: () => Omit<NodeReport, 't' | 'profile'>;
  /** Reads the settings of the local PostgreSQL. Returns undefined while the server is down. */
  readonly readProfile: () => Promise<NamedValues> | undefined;
  /** Returns the reachable peers. */
  readonly peers: () => readonly NodeId[];
  readonly send: (to: NodeId, report: NodeReport) => void;
  readonly log: Logger;
}

/**
 * Milliseconds between refreshes. A refresh reads PostgreSQL's settings again, and resends the report even if it is
 * unchanged.
 */
const REFRESH = 10_000;
/** Milliseconds in which PostgreSQL's processes react to a reload. */
const RELOAD_TIME = 200;

/**
 * Exchanges the details that the status shows about other nodes. The commit protocol does not depend on these reports.
 */
export class NodeReports {
  readonly #options: NodeReportsOptions;
  readonly #received = new Map<NodeId, NodeReport>();
  #sent = new Map<NodeId, NodeReport>();
  #profile: NamedValues = [];
  #refreshedAt = -Infinity;
  /** Separate from `#refreshedAt`, because the report is also resent while PostgreSQL is down. */
  #resentAt = -Infinity;
  #isReading = false;

  constructor(options: NodeReportsOptions) {
    this.#options = options;
  }

  get own(): NodeReport {
    return { t: 'report', ...this.#options.describe(), profile: this.#profile };
  }

  get profile(): NamedValues {
    return this.#profile;
  }

  of(node: NodeId): NodeReport | undefined {
    return this.#options.peers().includes(node) ? this.#received.get(node) : undefined;
  }

  receive(from: NodeId, report: NodeReport): void {
    // The same change may have been made here, and an outdated profile would show it as a difference.
    const former = this.#received.get(from);
    if (former !== undefined && !isDeepStrictEqual(former.profile, report.profile)) this.expire();
    this.#received.set(from, report);
  }

  /** Makes `publish` read the settings of PostgreSQL again soon. */
  expire(): void {
    this.#refreshedAt = performance.now() - REFRESH + RELOAD_TIME;
  }

  /** Sends this node's report to each peer that has not been sent the current version. Called periodically. */
  publish(): void {
    const now = performance.now();
    if (now - this.#refreshedAt >= REFRESH) this.#refresh(now);
    const { own } = this;
    const peers = this.#options.peers();
    for (const peer of peers) if (!isDeepStrictEqual(this.#sent.get(peer), own)) this.#options.send(peer, own);
    this.#sent = new Map(peers.map((peer) => [peer, own]));
  }

  #refresh(now: number): void {
    if (now - this.#resentAt >= REFRESH) {
      this.#resentAt = now;
      this.#sent.clear();
    }
    const reading = this.#isReading ? undefined : this.#options.readProfile();
    if (reading === undefined) return;
    this.#refreshedAt = now;
    this.#isReading = true;
    void reading
      .then(
        (profile) => (this.#profile = profile),
        (error: unknown) => this.#options.log.info({ err: error }, 'could not read the settings of PostgreSQL'),
      )
      .finally(() => (this.#isReading = false));
  }
}
