import { STATUS_INTERVAL, type RoutingStatus } from '../../wire/router-messages.ts';

export const POLICIES = ['one', 'spread', 'writer'] as const;
export type Policy = (typeof POLICIES)[number];

export interface Address {
  readonly host: string;
  readonly port: number;
}

export const formatAddress = ({ host, port }: Address): string => `${host.includes(':') ? `[${host}]` : host}:${port}`;

/** The milliseconds for which a node must hold the lease before the sessions follow it. */
const WRITER_DELAY = 2000;
/** The milliseconds of lag beyond which a follower is behind. A session that moves there must wait about as long. */
const MOVING_LAG = 1000;

/** An address of a node, and what the router knows about it. */
export class Endpoint {
  readonly address: Address;
  readonly name: string;
  /** A random number that orders the nodes, so that different routers prefer different ones. */
  readonly rank: number;
  /** The last status, or undefined before the first. */
  status: RoutingStatus | undefined;
  /** Why the node cannot be reached, or undefined if it answers. */
  problem: string | undefined = 'no answer yet';
  /** The milliseconds since the node's machine last answered. Ticks are counted, so a stall of the router is not. */
  silence = 0;
  sessions = 0;
  readonly #isForReaders: boolean;

  constructor(address: Address, rank: number, isForReaders: boolean) {
    this.#isForReaders = isForReaders;
    this.address = address;
    this.name = formatAddress(address);
    this.rank = rank;
  }

  get isFollower(): boolean {
    return this.status?.following !== undefined;
  }

  /** Whether the node answers, and is of a kind that may get this router's sessions. */
  get isUsable(): boolean {
    return this.problem === undefined && (this.#isForReaders || !this.isFollower);
  }

  get isReady(): boolean {
    return this.isUsable && (this.status?.following ?? this.status)?.isReady !== false;
  }

  get isBehind(): boolean {
    return this.isFollower && (this.status?.following?.lag ?? Infinity) > MOVING_LAG;
  }

  /** Whether this is the address that the node itself gives, and not an alias that may lead to any node. */
  get isOwnAddress(): boolean {
    const { node, nodes = [], followers = [] } = this.status ?? {};
    const own = [...nodes, ...followers].find(({ id }) => id === node)?.client;
    return own !== undefined && formatAddress(own) === this.name;
  }
}

export interface MembersOptions {
  readonly seeds: readonly Address[];
  readonly policy: Policy;
  /** Whether the sessions only read, and therefore belong on followers. */
  readonly isReadOnly: boolean;
  /** The milliseconds of silence after which a node counts as lost. */
  readonly nodeTimeout: number;
  readonly random: () => number;
}

/** Follows the nodes of the cluster, and decides where sessions belong. */
export class Members {
  readonly endpoints = new Map<string, Endpoint>();
  readonly #options: MembersOptions;
  /** The node of all sessions, unless they are spread. */
  #current: Endpoint | undefined;
  #writer: { readonly endpoint: Endpoint | undefined; held: number } | undefined;

  constructor(options: MembersOptions) {
    this.#options = options;
    this.#discover();
  }

  /** Must be called every STATUS_INTERVAL. May change `endpoints`. */
  tick(): void {
    for (const endpoint of this.endpoints.values()) {
      endpoint.silence += STATUS_INTERVAL;
      if (this.isSilent(endpoint)) endpoint.problem ??= 'no answer';
    }
    this.#discover();
    const writer = this.ready.find(({ status }) => status?.holdsLease === true);
    if (this.#writer === undefined || this.#writer.endpoint !== writer) this.#writer = { endpoint: writer, held: 0 };
    this.#writer.held += STATUS_INTERVAL;
    if (this.#options.policy === 'writer' && this.#writer.held > WRITER_DELAY) this.#current = writer ?? this.#current;
  }

  /** One endpoint for each node that should get sessions. */
  get ready(): Endpoint[] {
    const ready = [...this.endpoints.values()].filter(({ isReady }) => isReady);
    const isAlias = (one: Endpoint): boolean =>
      !one.isOwnAddress && ready.some((other) => other.isOwnAddress && other.status?.node === one.status?.node);
    return ready.filter((one) => !isAlias(one));
  }

  /** Returns the ready nodes in the order in which a session should try them. */
  choose(): Endpoint[] {
    const { policy } = this.#options;
    const ready = this.ready.sort((a, b) => a.rank - b.rank);
    const preference = (one: Endpoint): number => {
      if (policy === 'spread') return -one.sessions;
      return one === this.#current ? 2 : Number(policy === 'writer' && one.status?.holdsLease === true);
    };
    ready.sort((a, b) => Number(b.isFollower) - Number(a.isFollower) || preference(b) - preference(a));
    this.#current = ready.at(0);
    return ready;
  }

  /** Like `choose`, for a session that comes from a node. Other followers that are behind come last. */
  chooseAfter(from: Endpoint): Endpoint[] {
    const delays = (one: Endpoint): number => Number(one !== from && one.isBehind);
    return this.choose().sort((a, b) => delays(a) - delays(b));
  }

  /** Returns the nodes for a planned move. A session that fails to reach a follower gains nothing by another member. */
  betterThan(from: Endpoint): Endpoint[] {
    const all = this.chooseAfter(from);
    if (!all.includes(from)) return all;
    const better = all.slice(0, all.indexOf(from));
    return better.filter(({ isFollower }) => isFollower === better[0].isFollower);
  }

  /** Returns the number of sessions that should leave a node between their transactions. */
  surplusOf(endpoint: Endpoint): number {
    const best = this.betterThan(endpoint).at(0);
    if (best === undefined) return 0;
    const isSpread = this.#options.policy === 'spread' && best.isFollower === endpoint.isFollower;
    if (!isSpread || !this.ready.includes(endpoint)) return Infinity;
    return endpoint.sessions > best.sessions + 1 ? 1 : 0;
  }

  isSilent(endpoint: Endpoint): boolean {
    return endpoint.silence > this.#options.nodeTimeout;
  }

  /** Whether the cluster continues without a node. A follower is never a member, and may not know the latest ones. */
  isExcluded(endpoint: Endpoint): boolean {
    const { status } = endpoint;
    if (status === undefined || endpoint.isFollower || (status.isWritable && endpoint.problem === undefined))
      return false;
    return this.ready.some(
      (other) => !other.isFollower && other.status?.nodes.every(({ id, isMember }) => id !== status.node || !isMember),
    );
  }

  #discover(): void {
    const { seeds, isReadOnly, random } = this.#options;
    const known = [...this.endpoints.values()];
    const statuses = known.flatMap(({ status, problem }) => (problem === undefined ? (status ?? []) : []));
    const listed = statuses.flatMap(({ node, nodes, followers = [] }) =>
      [...nodes, ...(isReadOnly ? followers : [])].flatMap(({ id, client }) =>
        id === node || !statuses.some((one) => one.node === id) ? (client ?? []) : [],
      ),
    );
    const wanted = new Map([...seeds, ...listed].map((address) => [formatAddress(address), address]));
    for (const [name, address] of wanted)
      if (!this.endpoints.has(name)) this.endpoints.set(name, new Endpoint(address, random(), isReadOnly));
    if (!statuses.some(({ isWritable }) => isWritable)) return;
    for (const { name, sessions, problem } of known)
      if (!wanted.has(name) && sessions === 0 && problem !== undefined) this.endpoints.delete(name);
  }
}
