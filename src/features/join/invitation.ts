import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import type { Config, NodeConfig } from '../../config/schema.ts';
import { verifyWelcomeQuery, seal, type Welcome, type SealedWelcome } from './welcome.ts';

/** The settings that move connection pools to other nodes, in milliseconds. */
export type PoolTimes = Partial<Pick<Config['session'], 'drainDelay' | 'drainTimeout' | 'readmissionTimeout'>>;

/** An entry of `nodes` as written in the file. Only the loader validates it. */
export interface NewEntry {
  readonly id: number;
  readonly follower?: unknown;
}

/**
 * The description of the cluster that a new node receives: the settings that all nodes share, and the nodes' addresses.
 */
export interface Invitation {
  readonly cluster: string;
  /** The voters. Programs before SINCE_0_11 would copy `follower` into a file, and then refuse that. */
  readonly nodes: readonly Omit<NodeConfig, 'follower'>[];
  /** Proxies before SINCE_0_11 omit this field. */
  readonly followers?: readonly NodeConfig[];
  /** Why no follower can join. */
  readonly objectionToFollower?: string | undefined;
  readonly databases: readonly string[];
  readonly advisoryLocks: Config['advisoryLocks'];
  readonly stride: number;
  readonly peerTls?: NonNullable<Config['peerTls']>['mode'] | undefined;
  /** Omitted for `metrics`, the default, which programs before SINCE_0_11 would refuse. */
  readonly adminAccess?: Exclude<Config['admin']['access'], 'metrics'>;
  readonly guard: Config['guard'];
  readonly hasReferee: boolean;
  readonly supersedes?: readonly string[] | undefined;
  readonly maxConnections: number;
  readonly poolTimes: PoolTimes;
  readonly offersTls: boolean;
  readonly usesProxyProtocol: boolean;
  /** The node that sent the invitation. */
  readonly node: number;
  /**
   * A single-use value that the new node must sign in its request to be added. Present only if `admin.join` is
   * `automatic`.
   */
  readonly challenge?: string | undefined;
}

/** Returns all entries of the sender's `nodes`. */
export const entriesIn = ({ nodes, followers = [] }: Invitation): NodeConfig[] => [
  ...nodes.map((entry) => ({ ...entry, follower: false })),
  ...followers,
];

/** The response to `/invitation`. The invitation stays a JSON string, because `proof` signs exactly that text. */
export interface SignedInvitation {
  readonly invitation: string;
  readonly proof: string;
}

const proofOf = (secret: string, role: string, nonce: string, text = ''): string =>
  createHmac('sha256', secret).update(['pgmm join', role, nonce, text].join('\n')).digest('hex');

function isSame(a: string, b: string): boolean {
  const [one, other] = [Buffer.from(a), Buffer.from(b)];
  return one.length === other.length && timingSafeEqual(one, other);
}

/** Returns the query string for `/invitation`, which proves knowledge of the cluster's secret without sending it. */
export const invitationQuery = (secret: string, nonce: string): string =>
  new URLSearchParams({ nonce, proof: proofOf(secret, 'new node', nonce) }).toString();

/** Returns the query string for `POST /nodes`, with which a new node asks a member to add `entry` to `nodes`. */
export function addNodeQuery(secret: string, challenge: string, entry: object): string {
  const text = JSON.stringify(entry);
  return new URLSearchParams({ entry: text, proof: proofOf(secret, 'introduction', challenge, text) }).toString();
}

const newChallenge = (): string => randomBytes(16).toString('hex');

type ReadSetup = () => Promise<Omit<Welcome, 'secret'>>;

/** Handles the requests that `pgmm join` sends to a running node. */
export class Invitations {
  readonly #config: Config;
  readonly #add: (entry: NewEntry) => Promise<void>;
  readonly #readSetup: ReadSetup | undefined;
  readonly #objectionToFollower: (() => string | undefined) | undefined;
  /** The value that the next `POST /nodes` must sign. It is replaced after each use, to prevent replay attacks. */
  #challenge = newChallenge();

  constructor(
    config: Config,
    add: (entry: NewEntry) => Promise<void>,
    readSetup?: ReadSetup,
    objectionToFollower?: () => string | undefined,
  ) {
    this.#config = config;
    this.#readSetup = readSetup;
    this.#add = add;
    this.#objectionToFollower = objectionToFollower;
  }

  /**
   * Returns a signed invitation, or undefined if the query does not prove knowledge of the secret. An unauthenticated
   * caller must not receive a signature, which it could use to guess the secret.
   */
  invite(query: string): SignedInvitation | undefined {
    const { node, cluster, nodes, databases, advisoryLocks, sequences, peerTls, admin, referee, guard } = this.#config;
    const parameters = new URLSearchParams(query);
    const nonce = parameters.get('nonce') ?? '';
    if (nonce.length < 16 || !isSame(parameters.get('proof') ?? '', proofOf(cluster.secret, 'new node', nonce)))
      return undefined;
    const { maxConnections, drainDelay, drainTimeout, readmissionTimeout } = this.#config.session;
    const content: Invitation = {
      node,
      cluster: cluster.name,
      nodes: nodes.map(({ follower: _, ...entry }) => entry),
      followers: this.#config.followers,
      objectionToFollower: this.#objectionToFollower?.(),
      databases,
      advisoryLocks,
      stride: sequences.stride,
      peerTls: peerTls?.mode,
      ...(admin.access !== 'metrics' && { adminAccess: admin.access }),
      guard,
      hasReferee: referee !== undefined,
      supersedes: cluster.supersedes,
      maxConnections,
      poolTimes: { drainDelay, drainTimeout, readmissionTimeout },
      offersTls: this.#config.listen.tls !== undefined,
      usesProxyProtocol: this.#config.listen.proxyProtocolFrom !== undefined,
      challenge: admin.join === 'automatic' ? this.#challenge : undefined,
    };
    const invitation = JSON.stringify(content);
    return { invitation, proof: proofOf(cluster.secret, 'member', nonce, invitation) };
  }

  /**
   * Returns the cluster's secret and PostgreSQL's configuration, encrypted for a new node. A witness has no PostgreSQL,
   * and sends only the secret. Returns undefined unless the query proves a valid join token.
   */
  async welcome(query: string): Promise<SealedWelcome | undefined> {
    const { secret } = this.#config.cluster;
    const token = verifyWelcomeQuery(secret, query);
    if (token === undefined) return undefined;
    return seal(token, { secret, settings: [], hostLines: [], ...(await this.#readSetup?.()) });
  }

  /**
   * Adds the node that the URL's query string describes. Returns false if automatic joining is off, or if the query
   * string lacks a valid signature of the current challenge. Rejects with the reason if the node cannot be added.
   */
  async addNode(query: string): Promise<boolean> {
    const { cluster, admin } = this.#config;
    const parameters = new URLSearchParams(query);
    const entry = parameters.get('entry') ?? '';
    const proof = proofOf(cluster.secret, 'introduction', this.#challenge, entry);
    if (admin.join !== 'automatic' || !isSame(parameters.get('proof') ?? '', proof)) return false;
    this.#challenge = newChallenge();
    await this.#add(JSON.parse(entry) as NewEntry);
    return true;
  }
}

/** Verifies and parses an invitation. Throws unless a node that knows the secret signed it for this nonce. */
export function acceptInvitation(secret: string, nonce: string, { invitation, proof }: SignedInvitation): Invitation {
  if (!isSame(proof, proofOf(secret, 'member', nonce, invitation)))
    throw new Error('the answer does not come from a node that knows the secret');
  return JSON.parse(invitation) as Invitation;
}
