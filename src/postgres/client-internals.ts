import type { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import type pg from 'pg';

/**
 * The private parts of a node-postgres client's connection. The library has no option to reach the socket, to log in
 * again, or to use a client_encoding other than UTF8.
 */
export interface ClientConnection extends EventEmitter {
  stream: Socket;
  /** Whether the client has been ended, or its connection timeout has passed. */
  readonly _ending: boolean;
  connect(portOrPath: number | string, host?: string): void;
  emit: (event: string | symbol, ...values: unknown[]) => boolean;
  startup: (parameters: Record<string, string>) => void;
  _send: (bytes: Buffer) => boolean;
}

const CONNECTION_MEMBERS = ['stream', '_ending', 'connect', 'startup', '_send'] as const;

/** Throws if the installed version of node-postgres lacks a member that the proxy uses or replaces. */
function member(holder: object, name: string): unknown {
  if (!(name in holder)) throw new Error(`this version of node-postgres has no "${name}": install pgmm again`);
  return (holder as Record<string, unknown>)[name];
}

export function connectionOf(client: pg.Client): ClientConnection {
  const connection = member(client, 'connection') as ClientConnection;
  for (const name of CONNECTION_MEMBERS) member(connection, name);
  return connection;
}

/** Returns the process ID of a connected client's backend. */
export const backendOf = (client: pg.Client): number => member(client, 'processID') as number;
