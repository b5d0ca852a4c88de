import { PgError } from '../../runtime/errors.ts';
import { withoutChannelBinding } from '../frontend/startup.ts';
import { BINDING_FAILS, wantedBinding } from './channel-binding.ts';
import { isLess } from './demands.ts';
import type { Proof } from './demands.ts';

/** AuthenticationOk, CleartextPassword, MD5Password and SASL, by their codes ("Message Formats"). */
const OK = 0;
const REQUESTS: ReadonlyMap<number, Proof> = new Map([
  [3, 'password'],
  [5, 'md5'],
  [10, 'sasl'],
]);

export interface AuthenticationOptions {
  /** Whether SCRAM's channel binding holds from the client to PostgreSQL. */
  readonly bindingPasses?: boolean;
  /** Called once the client has proven who it is. An error keeps the client out all the same. */
  readonly enter?: () => PgError | undefined;
}

/**
 * What PostgreSQL really asks a client for, message by message. The rules may have changed since they were read, and a
 * file that was changed and not loaded yet says something else than PostgreSQL does: so this has the last word.
 */
export class Authentication {
  readonly #asked: Proof;
  readonly #options: AuthenticationOptions;
  #shown: Proof = 'nothing';
  #isBindingHidden = false;

  constructor(asked: Proof, options: AuthenticationOptions = {}) {
    this.#asked = asked;
    this.#options = options;
  }

  /** An Authentication message of the server's as the client gets it: the same buffer unless it must be changed. */
  forClient(message: Buffer): Buffer {
    const offer = this.#options.bindingPasses === true ? message : withoutChannelBinding(message);
    this.#isBindingHidden = offer !== message;
    return offer;
  }

  /** Takes the client's answer. An error: PostgreSQL would refuse it, in words that don't name the cause. */
  fromClient(message: Buffer): PgError | undefined {
    return this.#isBindingHidden && wantedBinding(message) ? BINDING_FAILS : undefined;
  }

  /** Takes an Authentication message of the server's. An error: the client must not be let in. */
  take(message: Buffer): PgError | undefined {
    const code = message.readInt32BE(5);
    this.#shown = REQUESTS.get(code) ?? this.#shown;
    if (code !== OK) return undefined;
    if (!isLess(this.#shown, this.#asked)) return this.#options.enter?.();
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
