import { once } from 'node:events';
import { connect, createServer, type AddressInfo, type Socket } from 'node:net';
import { MessageSplitter } from '../../../src/wire/message-splitter.ts';
import { routerMessage, STATUS_STREAM, type RoutingStatus } from '../../../src/wire/router-messages.ts';

/** Decides whether the connection is cut in place of a message. 'late' delivers it to the node at `restore`. */
export type Cut = (message: Buffer, to: 'node' | 'router') => boolean | 'late';

/** A relay between a router and one node, which can lose that node at a chosen message. */
export class Tap {
  cut: Cut | undefined;
  sessions = 0;
  /** If set, the node's status says that it is not ready, so that the sessions leave it. */
  isDraining = false;
  statuses = 0;
  #isDown = false;
  #isSilent = false;
  readonly #sockets = new Set<Socket>();
  readonly #late: (() => Promise<unknown>)[] = [];
  readonly #server;

  constructor(target: number) {
    this.#server = createServer({ noDelay: true }, (router) => {
      this.#track(router);
      if (this.#isDown) router.destroy();
      else router.once('data', (startup: Buffer) => this.#relay(router, startup, target));
    });
  }

  async listen(): Promise<{ host: string; port: number }> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening');
    return { host: '127.0.0.1', port: (this.#server.address() as AddressInfo).port };
  }

  lose(): void {
    this.#isDown = true;
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Holds back all bytes until `restore`, and keeps the connections open. */
  silence(): void {
    this.#isSilent = true;
    for (const socket of this.#sockets) socket.cork();
  }

  async restore(): Promise<void> {
    if (this.#isSilent) for (const socket of this.#sockets) socket.uncork();
    this.#isDown = this.#isSilent = this.isDraining = false;
    this.cut = undefined;
    await Promise.all(this.#late.splice(0).map((deliver) => deliver()));
  }

  close(): void {
    this.lose();
    this.#server.close();
  }

  #track(socket: Socket): Socket {
    this.#sockets.add(socket);
    if (this.#isSilent) socket.cork();
    return socket.on('error', () => socket.destroy()).once('close', () => this.#sockets.delete(socket));
  }

  #relay(router: Socket, startup: Buffer, target: number): void {
    const node = this.#track(connect({ host: '127.0.0.1', port: target, noDelay: true }));
    const isStatus = startup.includes(STATUS_STREAM);
    if (!isStatus) this.sessions++;
    router.once('close', () => (this.sessions -= Number(!isStatus)));
    node.write(startup);
    let isCut = false;
    const pass = (from: Socket, onward: Socket, to: 'node' | 'router'): void => {
      const splitter = new MessageSplitter(Infinity);
      from.once('close', () => isCut || onward.end());
      onward.on('drain', () => from.resume());
      from.on('data', (chunk: Buffer) => {
        onward.cork();
        for (const { bytes } of isCut ? [] : splitter.push(chunk)) {
          const verdict = !isStatus && (this.cut?.(bytes, to) ?? false);
          if (verdict === false) {
            if (!onward.write(isStatus ? this.#status(bytes) : bytes)) from.pause();
            continue;
          }
          isCut = true;
          if (verdict === 'late') {
            this.#sockets.delete(node);
            this.#late.push(async () => {
              node.write(bytes);
              // The node answers a Query by announcing its commit, and must then wait in vain.
              if (bytes[0] === 0x51) await once(node, 'data');
              await once(node.end(), 'close');
            });
          }
          setImmediate(() => this.lose());
          break;
        }
        onward.uncork();
      });
    };
    pass(router, node, 'node');
    pass(node, router, 'router');
  }

  /** Removes the addresses, because the router would otherwise connect to the nodes directly. */
  #status(message: Buffer): Buffer {
    const { status } = JSON.parse(message.toString('utf8', 5)) as { status: RoutingStatus };
    const nodes = status.nodes.map(({ id, isMember }) => ({ id, isMember }));
    this.statuses++;
    const isReady = status.isReady && !this.isDraining;
    const following = status.following && {
      ...status.following,
      isReady: status.following.isReady && !this.isDraining,
    };
    return routerMessage({ t: 'status', status: { ...status, nodes, followers: [], isReady, following } });
  }
}
