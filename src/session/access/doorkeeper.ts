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
  /** Whether ALTER ROLE or ALTER DATABASE has turned default_transaction_read_only on for this client. */
  readonly readOnly: boolean;
  readonly serializable?: boolean;
  /** The connection limit for the client's role, from the matching rule of the `access` setting. */
  readonly maxConnections?: number | undefined;
}

/** Admits or refuses clients as PostgreSQL would if they connected to it directly. */
export interface Doorkeeper {
  /** Rejects if PostgreSQL cannot be queried. */
  judge(caller: Caller): Promise<Judgement>;
  close(): void;
}

interface Connection extends Queries {
  readonly closed: Error | undefined;
  end(): void;
}

export interface DoorkeeperOptions {
  /**
   * Opens a connection as the proxy's own role. Its source address is taken for that of sessions, unless `sessionHost`
   * is set.
   */
  readonly connect: () => Promise<Connection>;
  readonly unlisted: Unlisted;
  /** The setting `access`, which a reload may change. */
  readonly ownRules?: () => readonly AccessRule[] | undefined;
  /** Whether sessions connect to PostgreSQL with TLS, so that `hostssl` lines apply to them. */
  readonly encryptsSessions?: boolean;
  /** The loopback address through which sessions connect to PostgreSQL, if the proxy's own connections use another. */
  readonly sessionHost?: string | undefined;
  readonly log: Logger;
  /** Called when a check finds that PostgreSQL has reloaded pg_hba.conf, so that the rules may have changed. */
  readonly changed?: () => void;
}

/** Checks clients against the `access` setting and pg_hba.conf, whose rules are cached until PostgreSQL reloads. */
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
      // An administrator or a firewall may have closed the idle connection. Retry once instead of refusing the client.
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

  /** Returns the rules and the facts about a client, both for the same version of pg_hba.conf. */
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
      // If the reloaded file has an error, keep the previous rules, as PostgreSQL does.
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
    const made = (this.#connection ?? Promise.reject(new Error('not connected yet'))).then(
      (connection) => (connection.closed === undefined ? connection : open()),
      open,
    );
    this.#connection = made;
    return made;
  }
}

/**
 * Returns the host name of an address, if a forward lookup of that name confirms it. The reverse lookup alone proves
 * nothing, because the owner of an address can give it any name.
 */
async function hostNameOf(address: string): Promise<string | undefined> {
  try {
    const { hostname } = await lookupService(address, 0);
    const found = await lookup(hostname, { all: true });
    return found.some((one) => one.address === address) ? hostname : undefined;
  } catch {
    // A failed lookup only means that rules with host names do not match this address.
    return undefined;
  }
}
