import { UNREACHABLE, type CommandService } from '../../cluster/links/command-channel.ts';
import { VerifyService, type Lists } from '../../features/comparison/verify/service.ts';
import { errorCode } from '../../postgres/errors.ts';
import type { Target } from './targets.ts';

type Operations = VerifyService['operations'];
type Result<Name extends keyof Operations> = Awaited<ReturnType<Operations[Name]>>;

/** A failure on one node. The message names the node and the database, and `reason` is the rest of it. */
export class NodeError extends Error {
  override readonly name = 'NodeError';
  readonly reason: string;
  readonly code: string;

  constructor({ name }: Target, database: string, reason: string, code: string) {
    super(`${name}, database ${database}: ${reason}`);
    this.reason = reason;
    this.code = code;
  }
}

/** One database of one node, read through the node's proxy or directly. Its functions reject with a NodeError. */
export interface NodeReader {
  readonly name: string;
  /** The major version of PostgreSQL. */
  readonly major: number;
  readonly ask: <Name extends keyof Operations>(
    name: Name,
    input: Parameters<Operations[Name]>[0],
  ) => Promise<Result<Name>>;
  readonly close: () => Promise<void>;
}

export async function openReader(target: Target, database: string): Promise<NodeReader> {
  let opened: CommandService | undefined;
  try {
    const service = (opened = (await target.proxy?.()) ?? new VerifyService(target.connection));
    return {
      name: target.name,
      major: (await service.call('connect', database)) as Result<'connect'>,
      ask: (name, input) =>
        service.call(name, input).catch((error: unknown) => {
          throw new NodeError(target, database, (error as Error).message, errorCode(error));
        }) as Promise<Result<typeof name>>,
      close: () => service.close(),
    };
  } catch (error) {
    await opened?.close();
    const { message } = error as Error;
    // The message of node-postgres for a missing password does not explain what to do.
    const reason = message.includes('client password must be a string')
      ? 'it requires a password: set PGPASSWORD, or postgres.password in the configuration'
      : message || errorCode(error);
    throw new NodeError(target, database, reason, UNREACHABLE);
  }
}

export async function withReader<T>(
  target: Target,
  database: string,
  work: (reader: NodeReader) => Promise<T>,
): Promise<T> {
  const reader = await openReader(target, database);
  return await work(reader).finally(reader.close);
}

/** Returns all items of a list in the reader's snapshot. */
export async function readList<Name extends keyof Lists>({ ask }: NodeReader, list: Name): Promise<Lists[Name][]> {
  const items: unknown[] = [];
  for (let page; (page = await ask('page', list)) !== null;) items.push(...page);
  return items as Lists[Name][];
}

/** The way in which a node can be read, with a note if that is not its proxy; or why it cannot be read. */
export type Route = { readonly target: Target; readonly note?: string } | NodeError;

/** Tries the node's proxy, and then a direct connection, unless the node is optional. */
export async function findRoute(target: Target, database: string): Promise<Route> {
  const attempt = (way: Target): Promise<NodeError | undefined> =>
    withReader(way, database, () => Promise.resolve(undefined)).catch((error: unknown) => error as NodeError);
  const first = await attempt(target);
  if (first === undefined || target.proxy === undefined || target.isOptional === true) return first ?? { target };
  const direct = { ...target, proxy: undefined };
  const second = await attempt(direct);
  if (second === undefined) return { target: direct, note: `${target.name} is read directly: ${first.reason}` };
  return new NodeError(target, database, `${first.reason}; directly: ${second.reason}`, UNREACHABLE);
}

/** Builds an object that maps each node's name to a value. */
export function byNode<Node extends { readonly name: string }, Value>(
  nodes: readonly Node[],
  value: (node: Node, index: number) => Value,
): Record<string, Value> {
  return Object.fromEntries(nodes.map((node, index) => [node.name, value(node, index)]));
}
