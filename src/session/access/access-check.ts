import type { AccessRule } from '../../config/schema.ts';
import type { ConnectionLimits } from '../../ports/logins.ts';
import type { Logger } from '../../runtime/log.ts';
import { FailureLog } from '../../runtime/failure-log.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import { plainAddress } from './addresses.ts';
import type { Caller } from './caller.ts';
import { hostNameOf } from './host-names.ts';
import { networksOf } from './networks.ts';
import { checkAccessRules } from './own-rules.ts';
import { readReadOnlyDefault } from './read-only-default.ts';
import type { Reserve } from './reserve.ts';
import type { Origin } from './rules.ts';
import { namesHosts } from './rules.ts';
import { BrokenRules, readFacts, readLoadTime, readRules } from './server-rules.ts';
import type { ClientFacts, Queries, ServerRules } from './server-rules.ts';
import { checkClient } from './verdict.ts';
import type { Unlisted, AccessVerdict } from './verdict.ts';

export interface AccessDecision {
  readonly verdict: AccessVerdict;
  /** The value that ALTER ROLE or ALTER DATABASE gives default_transaction_read_only for this client, if any. */
  readonly readOnly?: boolean | undefined;
  /** The value of default_transaction_read_only in the server's configuration. */
  readonly isServerReadOnly: boolean;
  readonly reserve?: Reserve;
  readonly addressKey?: string;
  readonly limits?: ConnectionLimits | undefined;
  /** The connection limit for the client's role, from the matching rule of the `access` setting. */
  readonly maxConnections?: number | undefined;
}

/** Admits or refuses clients as PostgreSQL would if they connected to it directly. */
export interface AccessCheck {
  /** Rejects if PostgreSQL cannot be queried. */
  check(caller: Caller): Promise<AccessDecision>;
  /** Returns the value of default_transaction_read_only in the server's configuration, which a reload may change. */
  isServerReadOnly(): Promise<boolean>;
  close(): void;
}

interface Connection extends Queries {
  readonly closed: Error | undefined;
  end(): void;
}

export interface AccessCheckOptions {
  /**
   * Opens a connection as the proxy's own role. Unless `sessionHost` is set, client sessions are assumed to reach
   * PostgreSQL from the same address as this connection.
   */
  readonly connect: () => Promise<Connection>;
  readonly unlisted: Unlisted;
  /** The setting `access`, which a reload may change. */
  readonly ownRules?: () => readonly AccessRule[] | undefined;
  /** Whether sessions connect to PostgreSQL with TLS, so that `hostssl` lines apply to them. */
  readonly encryptsSessions?: boolean;
  /** The loopback address through which client sessions reach PostgreSQL, if it differs from that of `connect`. */
  readonly sessionHost?: string | undefined;
  readonly log: Logger;
  /** Called when a check finds that PostgreSQL has reloaded pg_hba.conf, so that the rules may have changed. */
  readonly changed?: () => void;
}

/** Checks clients against the `access` setting and pg_hba.conf, whose rules are cached until PostgreSQL reloads. */
export class HbaAccessCheck implements AccessCheck {
  readonly #options: AccessCheckOptions;
  #connection: Promise<Connection> | undefined;
  #cachedRules: (ServerRules & { readonly loaded: string }) | undefined;
  #readOnlyDefault: { readonly loaded: string; readonly isOn: boolean } | undefined;
  readonly #failedLookups: FailureLog;
  readonly #lifecycle = new Lifecycle();

  constructor(options: AccessCheckOptions) {
    this.#options = options;
    this.#failedLookups = new FailureLog(
      options.log,
      'could not look up an address, so no host name in pg_hba.conf matches it',
    );
  }

  async check(caller: Caller): Promise<AccessDecision> {
    const own = checkAccessRules(this.#options.ownRules?.(), caller);
    if (own.type === 'refused') return { verdict: own, isServerReadOnly: false };
    return { ...(await this.#checkHba(caller)), maxConnections: own.maxConnections };
  }

  async #checkHba(caller: Caller): Promise<AccessDecision> {
    const connection = await this.#connect();
    try {
      return await this.#checkOn(connection, caller);
    } catch (error) {
      // An administrator or a firewall may have closed the idle connection. Retry once instead of refusing the client.
      if (connection.closed === undefined) throw error;
      return await this.#checkOn(await this.#connect(), caller);
    }
  }

  async isServerReadOnly(): Promise<boolean> {
    const connection = await this.#connect();
    return await this.#readOnlyAt(connection, await readLoadTime(connection));
  }

  async #readOnlyAt(connection: Connection, loaded: string): Promise<boolean> {
    if (this.#readOnlyDefault?.loaded !== loaded)
      this.#readOnlyDefault = { loaded, isOn: await readReadOnlyDefault(connection) };
    return this.#readOnlyDefault.isOn;
  }

  close(): void {
    this.#lifecycle.stop();
    void this.#connection?.then(
      (connection) => connection.end(),
      () => undefined,
    );
  }

  async #checkOn(connection: Connection, caller: Caller): Promise<AccessDecision> {
    const { known, facts } = await this.#readRulesAndFacts(connection, caller);
    const networks = networksOf(known);
    const address = caller.address === undefined ? undefined : plainAddress(caller.address);
    const named = known.rules.some(namesHosts);
    const origin = async (from: string | undefined, encrypted: boolean): Promise<Origin> => ({
      address: from,
      encrypted,
      networks,
      hostName: named && from !== undefined ? await this.#hostNameOf(from) : undefined,
    });
    const client = await origin(address, caller.encrypted);
    const { sessionHost = known.proxyAddress ?? undefined, encryptsSessions = false } = this.#options;
    const proxy = await origin(sessionHost, encryptsSessions);
    const { applicant, readOnly, reserve, limits, addressKey } = facts;
    return {
      verdict: checkClient(known.rules, { applicant, client, proxy }, this.#options.unlisted),
      readOnly,
      isServerReadOnly: await this.#readOnlyAt(connection, facts.loaded),
      reserve,
      limits,
      addressKey,
    };
  }

  async #hostNameOf(address: string): Promise<string | undefined> {
    try {
      return await hostNameOf(address);
    } catch (error) {
      this.#failedLookups.add(error, { address });
      return undefined;
    }
  }

  /** Reads the rules and the client's role memberships and defaults. Starts over if pg_hba.conf has been reloaded. */
  async #readRulesAndFacts(
    connection: Connection,
    caller: Caller,
  ): Promise<{ known: ServerRules; facts: ClientFacts }> {
    for (;;) {
      const known = this.#cachedRules;
      const facts = await readFacts(connection, caller, known?.rules ?? []);
      if (known?.loaded === facts.loaded) return { known, facts };
      await this.#read(connection, facts.loaded);
    }
  }

  async #read(connection: Connection, loaded: string): Promise<void> {
    const { log } = this.#options;
    try {
      const before = this.#cachedRules;
      this.#cachedRules = { ...(await readRules(connection)), loaded };
      if (before !== undefined) this.#options.changed?.();
      if (this.#cachedRules.isNewer)
        log.warn('pg_hba.conf has been changed and not loaded yet: SELECT pg_reload_conf();');
    } catch (error) {
      // If the reloaded file has an error, keep the previous rules, as PostgreSQL does.
      if (!(error instanceof BrokenRules) || this.#cachedRules === undefined) throw error;
      this.#cachedRules = { ...this.#cachedRules, loaded };
      log.error(`${error.message}: ${error.detail ?? ''}. The previous rules remain in effect`);
    }
  }

  #connect(): Promise<Connection> {
    const open = async (): Promise<Connection> => {
      const connection = await this.#options.connect();
      if (this.#lifecycle.isStopped()) connection.end();
      return connection;
    };
    const connecting = (this.#connection ?? Promise.reject(new Error('not connected yet'))).then(
      (connection) => (connection.closed === undefined ? connection : open()),
      open,
    );
    this.#connection = connecting;
    return connecting;
  }
}
