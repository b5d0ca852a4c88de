import { lookup, lookupService } from 'node:dns/promises';
import type { AccessRule } from '../../config/schema.ts';
import type { Logger } from '../../runtime/log.ts';
import { plainAddress } from './addresses.ts';
import type { Caller } from './caller.ts';
import { networksOf } from './networks.ts';
import { judgeByOwnRules } from './own-rules.ts';
import type { Origin } from './rules.ts';
import { namesHosts } from './rules.ts';
import { BrokenRules, readFacts, readRules } from './server-rules.ts';
import type { Facts, Queries, ServerRules } from './server-rules.ts';
import { judgeClient } from './verdict.ts';
import type { Unlisted, Verdict } from './verdict.ts';

export interface Judgement {
  readonly verdict: Verdict;
  /** See Facts. */
  readonly readOnly: boolean;
  readonly serializable?: boolean;
  /** The limit that the client's rule under `access` sets for its role. */
  readonly maxConnections?: number | undefined;
}

/** Judges clients as PostgreSQL would if they connected to it themselves. */
export interface Doorkeeper {
  /** Rejects when PostgreSQL can't be asked. */
  judge(caller: Caller): Promise<Judgement>;
  close(): void;
}

interface Connection extends Queries {
  readonly closed: Error | undefined;
  end(): void;
}

export interface DoorkeeperOptions {
  /** A connection of the proxy's own, from where sessions are connected as well. */
  readonly connect: () => Promise<Connection>;
  readonly unlisted: Unlisted;
  /** The setting `access`, which a reload may change. */
  readonly ownRules?: () => readonly AccessRule[] | undefined;
  /** Whether sessions reach PostgreSQL by TLS, so that `hostssl` lines apply to them. */
  readonly encryptsSessions?: boolean;
  /** The loopback address of sessions, if they do not connect as the proxy itself does. */
  readonly sessionHost?: string | undefined;
  readonly log: Logger;
  /** PostgreSQL has read its rules again, and they are others now. */
  readonly changed?: () => void;
}

/** Asks PostgreSQL for its rules, anew after each reload. */
export class HbaDoorkeeper implements Doorkeeper {
  readonly #options: DoorkeeperOptions;
  #connection: Promise<Connection> | undefined;
  #known: (ServerRules & { readonly loaded: string }) | undefined;
  #closed = false;

  constructor(options: DoorkeeperOptions) {
    this.#options = options;
  }

  async judge(caller: Caller): Promise<Judgement> {
    const own = judgeByOwnRules(this.#options.ownRules?.(), caller);
    if (own.type === 'refused') return { verdict: own, readOnly: false };
    return { ...(await this.#judgeByServer(caller)), maxConnections: own.maxConnections };
  }

  async #judgeByServer(caller: Caller): Promise<Judgement> {
    const asked = await this.#connect();
    try {
      return await this.#judge(asked, caller);
    } catch (error) {
      // Idle connections are ended by administrators and firewalls, which is no reason to send a client away.
      if (asked.closed === undefined) throw error;
      return await this.#judge(await this.#connect(), caller);
    }
  }

  close(): void {
    this.#closed = true;
    void this.#connection?.then(
      (connection) => connection.end(),
      () => undefined,
    );
  }

  async #judge(connection: Connection, caller: Caller): Promise<Judgement> {
    const { known, facts } = await this.#ask(connection, caller);
    const networks = networksOf(known);
    const address = caller.address === undefined ? undefined : plainAddress(caller.address);
    const named = known.rules.some(namesHosts);
    const origin = async (from: string | undefined, encrypted: boolean): Promise<Origin> => ({
      address: from,
      encrypted,
      networks,
      hostName: named && from !== undefined ? await hostNameOf(from) : undefined,
    });
    const client = await origin(address, caller.encrypted);
    const { sessionHost = known.proxyAddress ?? undefined, encryptsSessions = false } = this.#options;
    const proxy = await origin(sessionHost, encryptsSessions);
    const { applicant, readOnly, serializable } = facts;
    return {
      verdict: judgeClient(known.rules, { applicant, client, proxy }, this.#options.unlisted),
      readOnly,
      serializable,
    };
  }

  /** The facts are of the same state of pg_hba.conf as the rules. */
  async #ask(connection: Connection, caller: Caller): Promise<{ known: ServerRules; facts: Facts }> {
    for (;;) {
      const known = this.#known;
      const facts = await readFacts(connection, caller, known?.rules ?? []);
      if (known?.loaded === facts.loaded) return { known, facts };
      await this.#read(connection, facts.loaded);
    }
  }

  async #read(connection: Connection, loaded: string): Promise<void> {
    const { log } = this.#options;
    try {
      const before = this.#known;
      this.#known = { ...(await readRules(connection)), loaded };
      if (before !== undefined) this.#options.changed?.();
      if (this.#known.isNewer) log.warn('pg_hba.conf has been changed and not loaded yet: SELECT pg_reload_conf();');
    } catch (error) {
      // As PostgreSQL does, which goes on with the rules that it has.
      if (!(error instanceof BrokenRules) || this.#known === undefined) throw error;
      this.#known = { ...this.#known, loaded };
      log.error(`${error.message}: ${error.detail ?? ''}. The previous rules remain in effect`);
    }
  }

  #connect(): Promise<Connection> {
    const open = async (): Promise<Connection> => {
      const connection = await this.#options.connect();
      if (this.#closed) connection.end();
      return connection;
    };
    const made = (this.#connection ?? Promise.reject(new Error('none yet'))).then(
      (connection) => (connection.closed === undefined ? connection : open()),
      open,
    );
    this.#connection = made;
    return made;
  }
}

/** The name that an address has, if the name has that address as well: anybody can give his own address any name. */
async function hostNameOf(address: string): Promise<string | undefined> {
  try {
    const { hostname } = await lookupService(address, 0);
    const found = await lookup(hostname, { all: true });
    return found.some((one) => one.address === address) ? hostname : undefined;
  } catch {
    // Without a name, rules for names don't apply to it.
    return undefined;
  }
}
