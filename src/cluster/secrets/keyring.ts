import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import * as z from 'zod';
import type { SignatureSecrets } from '../../catalog/signature.ts';
import { parseGid } from '../../commit/gid.ts';
import { SECRETS_FILE } from '../../config/accepted-secret.ts';
import { replaceDurablySync } from '../../runtime/durable-file.ts';
import type { Gid, NodeId } from '../../runtime/ids.ts';
import { readStateFile } from '../../runtime/state-file.ts';

const SCHEMA = z.object({
  /** The configured secret and, during a change, the secret that it replaces. */
  accepted: z.array(z.string()).min(1).max(2),
  /** Every secret that may have signed a message in the WAL, the newest first. */
  known: z.array(z.string()),
  /** The secrets that this node has stopped signing with, each with that Unix time in milliseconds. */
  retired: z.array(z.tuple([z.string(), z.number()])).default([]),
});
type Stored = z.infer<typeof SCHEMA>;

/** For each former secret, the highest clock in the gids that a node's running proxy may have signed with it. */
export type SigningLimits = ReadonlyMap<string, number>;

const distinct = (...lists: (readonly string[])[]): string[] => [...new Set(lists.flat())];

function readStored(dataDir: string): Stored | undefined {
  try {
    return readStateFile(join(dataDir, SECRETS_FILE), SCHEMA);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== undefined) throw error;
    throw new Error(`${(error as Error).message}; delete it, because the other nodes have the former secrets too`, {
      cause: error,
    });
  }
}

/** Returns the configured secret, and the former secrets that the proxy has recorded in `dataDir`. */
export const knownSecrets = (dataDir: string, secret: string): readonly string[] =>
  distinct([secret], readStored(dataDir)?.known ?? []);

/**
 * Returns the secrets for a command's connection to its own proxy, which may not have reloaded the configured `secret`
 * yet. A user who cannot read `dataDir` has only that one.
 */
export function commandSecrets(dataDir: string, secret: string): readonly string[] {
  try {
    return distinct([secret], readStored(dataDir)?.accepted ?? []);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EACCES') return [secret];
    throw error;
  }
}

/**
 * The cluster's secrets on this node, which persist in `data_dir`; see docs/internals/secrets.md. A method that cannot
 * write the file throws, and changes nothing.
 */
export class Keyring implements SignatureSecrets {
  readonly #path: string;
  readonly #limits = new Map<NodeId, SigningLimits>();
  #stored: Stored;

  /** Resumes an unfinished change to the configured `secret`. Any other recorded secret is retired at once. */
  constructor(dataDir: string, secret: string) {
    this.#path = join(dataDir, SECRETS_FILE);
    this.#stored = readStored(dataDir) ?? { accepted: [], known: [], retired: [] };
    if (this.accepted.at(0) !== secret) this.accept([secret]);
  }

  get accepted(): readonly string[] {
    return this.#stored.accepted;
  }

  get known(): readonly string[] {
    return distinct(this.accepted, this.#stored.known);
  }

  /** The known secrets other than the configured one. */
  get former(): readonly string[] {
    return this.known.slice(1);
  }

  get isChanging(): boolean {
    return this.accepted.length > 1;
  }

  /** During a change this is the old secret, because some node may not have the new one yet. */
  get signing(): string {
    return this.accepted[this.accepted.length - 1];
  }

  /** Returns the secrets that would be accepted after a reload that sets `cluster.secret` to `secret`. */
  acceptedAfterReload(secret: string): readonly string[] {
    return distinct([secret, this.signing]);
  }

  accept(accepted: readonly string[]): void {
    const retired = new Map(this.#stored.retired);
    if (this.accepted.length > 0 && this.signing !== accepted.at(-1)) retired.set(this.signing, Date.now());
    const known = distinct(accepted.slice(-1), this.#stored.known);
    this.#save({ accepted: [...accepted], known, retired: [...retired] });
  }

  retiredAt(secret: string): number | undefined {
    return new Map(this.#stored.retired).get(secret);
  }

  /** Records former secrets that a peer has sent. */
  learn(secrets: readonly string[]): void {
    this.#save({ ...this.#stored, known: distinct(this.#stored.known, secrets) });
  }

  setLimits(node: NodeId, limits: SigningLimits): void {
    this.#limits.set(node, limits);
  }

  forUndecided(gid: Gid): readonly string[] {
    const parts = parseGid(gid);
    if (parts === undefined) return this.accepted;
    const limits = [...(this.#limits.get(parts.node) ?? [])];
    return [...this.accepted, ...limits.filter(([, limit]) => parts.clock <= limit).map(([secret]) => secret)];
  }

  #save(next: Stored): void {
    if (isDeepStrictEqual(next, this.#stored)) return;
    replaceDurablySync(this.#path, JSON.stringify(next));
    this.#stored = next;
  }
}
