import { PgError } from '../../runtime/errors.ts';
import { withoutChannelBinding } from '../frontend/startup.ts';
import { BINDING_FAILS, wantedBinding } from './channel-binding.ts';
import { isWeaker } from './auth-methods.ts';
import type { Proof } from './auth-methods.ts';

/** The codes of AuthenticationOk and of the password requests ("Message Formats" in PostgreSQL's manual). */
const OK = 0;
const REQUESTS: ReadonlyMap<number, Proof> = new Map([
  [3, 'password'],
  [5, 'md5'],
  [10, 'sasl'],
]);

export interface AuthenticationOptions {
  /** Whether SCRAM channel binding works end to end, from the client to PostgreSQL. */
  readonly bindingPasses?: boolean;
  /** Called once the client has authenticated. If it returns an error, the client is refused anyway. */
  readonly enter?: () => PgError | undefined;
}

/**
 * Watches a client's authentication, and verifies that PostgreSQL uses at least the method that pg_hba.conf requires
 * for the client. Reading the rules beforehand is not enough: they may have changed since, and an edited file that has
 * not been reloaded differs from the rules in effect.
 */
export class Authentication {
  readonly #required: Proof;
  readonly #options: AuthenticationOptions;
  #requested: Proof = 'nothing';
  #isBindingHidden = false;
  #isComplete = false;

  constructor(required: Proof, options: AuthenticationOptions = {}) {
    this.#required = required;
    this.#options = options;
  }

  /** Whether PostgreSQL has authenticated the client. */
  get isComplete(): boolean {
    return this.#isComplete;
  }

  /**
   * Returns the server's Authentication message as the client should get it, without the offer of channel binding if
   * that cannot work. An unchanged message is returned as the same buffer.
   */
  forClient(message: Buffer): Buffer {
    const offer = this.#options.bindingPasses === true ? message : withoutChannelBinding(message);
    this.#isBindingHidden = offer !== message;
    return offer;
  }

  /**
   * Checks the client's response. Returns an error if PostgreSQL would refuse the response because the proxy has hidden
   * channel binding; PostgreSQL's own error would not name that cause.
   */
  fromClient(message: Buffer): PgError | undefined {
    return this.#isBindingHidden && wantedBinding(message) ? BINDING_FAILS : undefined;
  }

  /** Checks an Authentication message from the server. Returns an error if the client must be refused. */
  fromServer(message: Buffer): PgError | undefined {
    const code = message.readInt32BE(5);
    this.#requested = REQUESTS.get(code) ?? this.#requested;
    if (code !== OK) return undefined;
    this.#isComplete = true;
    if (!isWeaker(this.#requested, this.#required)) return this.#options.enter?.();
    return new PgError(
      '28000',
      'PostgreSQL requested weaker authentication from this client than pg_hba.conf requires',
      {
        severity: 'FATAL',
        hint: 'pg_hba.conf may have been changed and not been loaded yet: SELECT pg_reload_conf();',
      },
    );
  }
}
