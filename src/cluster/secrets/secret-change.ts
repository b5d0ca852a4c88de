import { STEPS } from '../../runtime/hybrid-clock.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { LinkSecrets } from '../links/link-secrets.ts';
import type { SecretsMessage } from '../messages.ts';
import type { Keyring } from './keyring.ts';
import { nextStep, nodesText, peersIn, type SecretProgress, type SecretState } from './progress.ts';
import { decryptReport, encryptReport, type SecretsReport } from './report.ts';

export interface SecretChangeOptions {
  readonly self: NodeId;
  readonly keyring: Keyring;
  /** Returns all other configured nodes, including witnesses and followers. */
  readonly peers: () => readonly NodeId[];
  /** Returns the nodes that count toward no majority. */
  readonly followers?: () => readonly number[];
  readonly hasReferee: boolean;
  /** Reads the hybrid clock that supplies the time in this node's gids. */
  readonly clock: () => number;
  readonly send: (to: NodeId, message: SecretsMessage) => boolean;
  /** Called when `keyring.signing` has changed. No session may sign with the old secret after it returns. */
  readonly onSigningChanged: () => void;
  readonly log: Logger;
}

/** How far the hybrid clock of a worker may be ahead of the core's: one second. */
const CLOCK_MARGIN = 1000 * STEPS;

/** Changes the cluster's secret while the links stay up; see docs/internals/secrets.md. */
export class SecretChange {
  readonly keyring: Keyring;
  readonly links: LinkSecrets;
  readonly #options: SecretChangeOptions;
  /** Each peer's last message. It stays encrypted, because this node may get the key only with a later reload. */
  readonly #received = new Map<NodeId, SecretsMessage>();
  /** The peers that have been sent the current report. */
  readonly #informed = new Set<NodeId>();
  /** This node's SigningLimits (keyring.ts). They need not persist, because a restart ends all open transactions. */
  readonly #limits = new Map<string, number>();
  #lastFailure: string | undefined;

  constructor(options: SecretChangeOptions) {
    this.#options = options;
    this.keyring = options.keyring;
    this.links = new LinkSecrets(options.keyring, () => this.#informed.clear());
    this.keyring.setLimits(options.self, this.#limits);
  }

  get progress(): SecretProgress {
    const peers = this.#options.peers().map((id) => ({ id, state: this.#stateOf(id) }));
    return { isChanging: this.keyring.isChanging, peers };
  }

  get nextStep(): string | undefined {
    return nextStep(this.progress);
  }

  /** Begins to accept a reloaded `secret` beside the secret in use. Throws if that would disconnect a peer. */
  begin(secret: string, dryRun: boolean): void {
    const { peers } = this.#options;
    const connected = peers().filter((peer) => this.links.incomingId(peer) !== undefined);
    const accepted = this.keyring.acceptedAfterReload(secret);
    const hasAny = (peer: NodeId, secrets: readonly string[]): boolean =>
      secrets.some((one) => this.#reportOf(peer, one) !== undefined);
    const lost = connected.filter((peer) => hasAny(peer, this.keyring.accepted) && !hasAny(peer, accepted));
    if (lost.length > 0)
      throw new Error(`this node would be cut off from ${nodesText(lost)}: finish the change in progress first`);
    if (dryRun) return;
    this.keyring.accept(accepted);
    this.#informed.clear();
    this.#advance();
    this.links.closeUnproved();
    this.publish();
  }

  /** Retires the old secret without waiting for the nodes that are away, or with `force` for any minority. */
  finish(force: boolean): void {
    if (!this.keyring.isChanging) return;
    const objection = this.#objection(this.progress, force);
    if (objection !== undefined) throw new Error(objection);
    this.#retire();
  }

  receive(from: NodeId, message: SecretsMessage): void {
    this.#received.set(from, message);
    this.#advance();
  }

  /** Repeats work that has failed, and follows changes of the connected and the configured nodes. */
  poll(): void {
    if (this.keyring.isChanging || this.#lastFailure !== undefined) this.#advance();
  }

  /** Sends this node's report to the peers that lack it. This is cheap if there are none. */
  publish(): void {
    const { self, peers, send, keyring } = this.#options;
    for (const peer of peers()) {
      if (this.#informed.has(peer)) continue;
      // If the link is down, its next handshake clears this set.
      this.#informed.add(peer);
      const limits = new Map(this.#limits);
      if (keyring.isChanging) limits.set(keyring.signing, Number.MAX_SAFE_INTEGER);
      // The configured secret must not be readable with the old one, even if it was in use before.
      limits.delete(keyring.accepted[0]);
      const report = { connections: this.links.idsOf(peer), former: [...keyring.former], limits: [...limits] };
      send(peer, { t: 'secrets', reports: keyring.accepted.map((secret) => encryptReport(secret, self, report)) });
    }
  }

  /** Applies the peers' reports, and retires the old secret once no node needs it. */
  #advance(): void {
    try {
      const former = this.#options.peers().flatMap((peer) => this.#applyReports(peer));
      const count = this.keyring.known.length;
      this.keyring.learn(former);
      if (this.keyring.known.length > count) this.#informed.clear();
      if (this.keyring.isChanging && this.#isDue()) this.#retire();
      this.#lastFailure = undefined;
    } catch (error) {
      const { message } = error as Error;
      if (message !== this.#lastFailure) this.#options.log.error(`could not record the cluster's secrets: ${message}`);
      this.#lastFailure = message;
    }
  }

  /** Authenticates the peer's connections with each secret that it has, and returns its former secrets. */
  #applyReports(peer: NodeId): string[] {
    return this.keyring.accepted.flatMap((secret) => {
      const report = this.#reportOf(peer, secret);
      if (report === undefined) return [];
      this.links.prove(peer, report.connections, secret);
      this.keyring.setLimits(peer, new Map(report.limits));
      return report.former;
    });
  }

  /** A node that is away is waited for, unless a peer has already retired the old secret without it. */
  #isDue(): boolean {
    const { progress } = this;
    const isWaiting = peersIn(progress, 'away').length > 0 && peersIn(progress, 'same').length === 0;
    return !isWaiting && this.#objection(progress, false) === undefined;
  }

  #objection(progress: SecretProgress, force: boolean): string | undefined {
    const { self, peers, followers, hasReferee } = this.#options;
    const votesOf = (nodes: readonly number[]): number =>
      [self, ...nodes].filter((node) => followers?.().includes(node) !== true).length + Number(hasReferee);
    if (2 * votesOf(peersIn(progress, 'same', 'both')) <= votesOf(peers()))
      return 'this node would be cut off, because no majority of the nodes is connected and has the new secret';
    const lost = force ? [] : peersIn(progress, 'old', 'other', 'unknown');
    if (lost.length === 0) return undefined;
    return `${nodesText(lost)} would be cut off: reload the new secret there first (--force overrides this)`;
  }

  #retire(): void {
    const { keyring, clock, onSigningChanged, log } = this.#options;
    const old = keyring.signing;
    keyring.accept(keyring.accepted.slice(0, 1));
    onSigningChanged();
    this.#limits.set(old, clock() + CLOCK_MARGIN);
    this.links.closeUnproved();
    this.#informed.clear();
    this.publish();
    log.info('cluster.secret has changed: this node no longer accepts the old secret');
  }

  #stateOf(peer: NodeId): SecretState {
    if (this.links.incomingId(peer) === undefined) return 'away';
    const { accepted } = this.keyring;
    if (accepted.every((secret) => this.#reportOf(peer, secret) === undefined)) return 'unknown';
    const reports = this.#received.get(peer)?.reports ?? [];
    const hasConfigured = this.#reportOf(peer, accepted[0], reports.slice(0, 1)) !== undefined;
    if (reports.length > 1) return hasConfigured ? 'both' : 'other';
    return hasConfigured ? 'same' : 'old';
  }

  /** Returns the report that the peer has encrypted with `secret` for its present connection, if there is one. */
  #reportOf(
    peer: NodeId,
    secret: string,
    reports: readonly string[] = this.#received.get(peer)?.reports ?? [],
  ): SecretsReport | undefined {
    const id = this.links.incomingId(peer);
    if (id === undefined) return undefined;
    return reports.map((text) => decryptReport(secret, peer, text)).find((one) => one?.connections.includes(id));
  }
}
