import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import type { Config, NodeConfig } from '../config/schema.ts';
import { provenToken, seal, type Handover, type SealedHandover } from './handover.ts';

/**
 * What a new node has to know of the cluster: the settings that are the same on all nodes, and where the others are.
 */
export interface Invitation {
  readonly cluster: string;
  readonly nodes: readonly NodeConfig[];
  readonly databases: readonly string[];
  readonly advisoryLocks: Config['advisoryLocks'];
  readonly stride: number;
  /** Earlier versions say none of the following. */
  readonly peerTls?: NonNullable<Config['peerTls']>['mode'] | undefined;
  readonly adminAccess?: Config['admin']['access'];
  readonly guard?: Config['guard'];
  readonly hasReferee?: boolean;
  readonly supersedes?: readonly string[] | undefined;
  readonly maxConnections?: number;
  readonly offersTls?: boolean;
  /** Who answers. */
  readonly node?: number;
  /** With `admin.join: automatic`: what one introduction has to sign. */
  readonly challenge?: string | undefined;
}

/** What the answer looks like: the text that is signed, as it is. */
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

/** The query with which a new node shows that it knows the cluster's secret, which does not travel. */
export const askToJoin = (secret: string, nonce: string): string =>
  new URLSearchParams({ nonce, proof: proofOf(secret, 'new node', nonce) }).toString();

/** The query with which it asks to be put under `nodes`, with this entry. */
export function introduction(secret: string, challenge: string, entry: object): string {
  const text = JSON.stringify(entry);
  return new URLSearchParams({ entry: text, proof: proofOf(secret, 'introduction', challenge, text) }).toString();
}

/** A member can't add a node by itself, however often it is asked. */
export class NeedsOperator extends Error {
  override readonly name = 'NeedsOperator';
}

/** The HTTP status that says so. */
export const NEEDS_OPERATOR = 507;

const newChallenge = (): string => randomBytes(16).toString('hex');

type ReadSetup = () => Promise<Omit<Handover, 'secret'>>;

/** A running node's answers to `pgmm join`. */
export class Invitations {
  readonly #config: Config;
  readonly #add: (entry: { readonly id: number }) => Promise<void>;
  readonly #readSetup: ReadSetup | undefined;
  /** Good for one introduction, so that nobody can repeat one that was overheard. */
  #challenge = newChallenge();

  constructor(config: Config, add: (entry: { readonly id: number }) => Promise<void>, readSetup?: ReadSetup) {
    this.#config = config;
    this.#readSetup = readSetup;
    this.#add = add;
  }

  /** Undefined for whoever does not know the secret: then nothing is answered that could be used to guess it. */
  invite(query: string): SignedInvitation | undefined {
    const { node, cluster, nodes, databases, advisoryLocks, sequences, peerTls, admin, referee, guard } = this.#config;
    const asked = new URLSearchParams(query);
    const nonce = asked.get('nonce') ?? '';
    if (nonce.length < 16 || !isSame(asked.get('proof') ?? '', proofOf(cluster.secret, 'new node', nonce)))
      return undefined;
    const content: Invitation = {
      node,
      cluster: cluster.name,
      nodes,
      databases,
      advisoryLocks,
      stride: sequences.stride,
      peerTls: peerTls?.mode,
      adminAccess: admin.access,
      guard,
      hasReferee: referee !== undefined,
      supersedes: cluster.supersedes,
      maxConnections: this.#config.session.maxConnections,
      offersTls: this.#config.listen.tls !== undefined,
      challenge: admin.join === 'automatic' ? this.#challenge : undefined,
    };
    const invitation = JSON.stringify(content);
    return { invitation, proof: proofOf(cluster.secret, 'member', nonce, invitation) };
  }

  /** Undefined without a valid join token. A witness has only the secret to give. */
  async handOver(query: string): Promise<SealedHandover | undefined> {
    const { secret } = this.#config.cluster;
    const token = provenToken(secret, query);
    if (token === undefined) return undefined;
    return seal(token, { secret, settings: [], hostLines: [], ...(await this.#readSetup?.()) });
  }

  /** False for whoever was not invited. Rejects with the reason where the node can't be added. */
  async introduce(query: string): Promise<boolean> {
    const { cluster, admin } = this.#config;
    const asked = new URLSearchParams(query);
    const entry = asked.get('entry') ?? '';
    const proof = proofOf(cluster.secret, 'introduction', this.#challenge, entry);
    if (admin.join !== 'automatic' || !isSame(asked.get('proof') ?? '', proof)) return false;
    this.#challenge = newChallenge();
    await this.#add(JSON.parse(entry) as { readonly id: number });
    return true;
  }
}

/** Throws unless it comes from a node that knows the secret, in answer to this nonce. */
export function acceptInvitation(secret: string, nonce: string, { invitation, proof }: SignedInvitation): Invitation {
  if (!isSame(proof, proofOf(secret, 'member', nonce, invitation)))
    throw new Error('the answer does not come from a node that knows the secret');
  return JSON.parse(invitation) as Invitation;
}
