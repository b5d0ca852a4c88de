import { once } from 'node:events';
import net from 'node:net';
import * as z from 'zod';
import type { NodeId } from '../../runtime/ids.ts';
import { CommandChannel, CommandError, serveChannel, UNREACHABLE, type CommandService } from './command-channel.ts';
import { COMMAND_HANDSHAKE_TIMEOUT, greet, type DiallerSecurity } from './handshake.ts';
import type { Address, OutgoingLinkOptions } from './outgoing-link.ts';

type Credentials = Pick<OutgoingLinkOptions, 'self' | 'cluster' | 'secrets' | 'tls'> & DiallerSecurity;

/** The input of the first request on a command link, which selects a node and one of its services. */
const DESTINATION = z.object({ node: z.number(), service: z.string() });

/** The maximum number of command links that a proxy accepts at a time. Each can use connections to PostgreSQL. */
const MAX_LINKS = 64;

/** Opens a command link to the proxy of node `via`, which serves or relays it. Rejects with a CommandError. */
export async function dialService(
  { self, cluster, secrets, ...security }: Credentials,
  via: Address & { readonly node: NodeId },
  destination: z.infer<typeof DESTINATION>,
): Promise<CommandService> {
  const name = `the proxy of node ${via.node}`;
  const socket = net.connect({ host: via.host, port: via.port, noDelay: true });
  let failure: Error | undefined;
  socket.on('error', (error) => (failure = error));
  const timer = setTimeout(() => socket.destroy(new Error('handshake timed out')), COMMAND_HANDSHAKE_TIMEOUT);
  try {
    await once(socket, 'connect');
    const hello = { cluster, node: self, to: via.node, kind: 'command' } as const;
    const greeting = await greet(socket, secrets.keyring.accepted, hello, () => undefined, security);
    if (!secrets.add(greeting)) throw new Error('connection closed during the handshake');
    const channel = new CommandChannel(greeting.socket, name);
    clearTimeout(timer);
    await channel.call('open', destination);
    return channel;
  } catch (error) {
    clearTimeout(timer);
    socket.destroy();
    if (error instanceof CommandError) throw error;
    const { message, code } = (failure ?? error) as NodeJS.ErrnoException;
    throw new CommandError(UNREACHABLE, `could not connect to ${name}: ${message || code}`);
  }
}

/**
 * Serves _command links_: connections to the peer port on which a command runs named operations. A command connects to
 * its own node's proxy, which relays to the other nodes. Each hop authenticates as a peer does, so the caller could
 * already obtain a copy of all data. Each link has its own sockets, so its data never delays a vote or a heartbeat.
 */
export class CommandLinks {
  readonly #options: OutgoingLinkOptions;
  readonly #services = new Map<string, () => CommandService>();
  #links = 0;

  constructor(options: OutgoingLinkOptions) {
    this.#options = options;
  }

  /** Offers a service under a name. `create` is called once for each link. */
  register(service: string, create: () => CommandService): void {
    this.#services.set(service, create);
  }

  /** Opens a service on this node or on a peer. The caller must close it. */
  async open(node: NodeId, service: string): Promise<CommandService> {
    const { self, peers } = this.#options;
    if (node === self) {
      const create = this.#services.get(service);
      if (create === undefined) throw new CommandError(UNREACHABLE, `node ${self} does not support "${service}"`);
      return create();
    }
    const address = peers.get(node);
    if (address === undefined) throw new CommandError(UNREACHABLE, `the proxy of node ${self} has no peer ${node}`);
    return await dialService(this.#options, { ...address, node }, { node, service });
  }

  /** Serves an authenticated connection. `from` is this node's own ID if the caller is a command. */
  accept(socket: net.Socket, from: NodeId): void {
    const { self, log } = this.#options;
    let opening: Promise<CommandService> | undefined;
    const call = async (operation: string, input: unknown): Promise<unknown> => {
      if (opening !== undefined) return await (await opening).call(operation, input);
      const { node, service } = DESTINATION.parse(input);
      if (from !== self && node !== self) throw new Error(`node ${self} relays only for its own commands`);
      if (this.#links > MAX_LINKS) throw new Error(`too many commands are connected to node ${self}`);
      opening = this.open(node as NodeId, service);
      await opening;
      return null;
    };
    const close = async (): Promise<void> => {
      this.#links--;
      const [opened] = await Promise.allSettled([opening]);
      if (opened.status === 'fulfilled') await opened.value?.close();
    };
    this.#links++;
    serveChannel(socket, { call, close }).catch((error: unknown) =>
      log.warn({ err: error }, 'could not release the resources of a command'),
    );
  }
}
