import pg from 'pg';
import type { OwnPasswords } from '../../config/own-passwords.ts';
import { literal } from '../../runtime/sql-text.ts';
import { startupMessage } from '../../wire/startup-packet.ts';
import { connectionOf } from '../client-internals.ts';
import { completeOptions } from '../environment.ts';
import { retryPasswords } from '../password-retry.ts';
import type { Codec } from './codec.ts';
import { loadCodec } from './load-codec.ts';
import { byMessage, Transcoder } from './transcoder.ts';

const PROTOCOL_3_0 = 0x30000;

export interface OwnClientConfig extends pg.ClientConfig {
  /** The passwords to try. `password` applies only if there are none. */
  readonly passwords?: OwnPasswords | undefined;
}

/** A node-postgres client that can read all text of a database in any encoding, and send it back unchanged. */
export class LosslessClient extends pg.Client {
  /** The codec for the database's encoding; undefined for a UTF8 database. */
  codec: Codec | undefined;
  readonly #internals = connectionOf(this);
  readonly #begin: ((client: pg.ClientBase) => Promise<void>) | undefined;
  #encoding: string | undefined;

  /** `begin` runs right after login, before the encoding is set up, so its statements must be ASCII. */
  constructor(config: OwnClientConfig, begin?: (client: pg.ClientBase) => Promise<void>) {
    super(completeOptions(config));
    if (config.passwords !== undefined) retryPasswords(this, config.passwords);
    this.#begin = begin;
    this.#internals.on('parameterStatus', (status: { parameterName: string; parameterValue: string }) => {
      if (status.parameterName === 'server_encoding') this.#encoding = status.parameterValue;
    });
    // Log in with client_encoding SQL_ASCII, which every database accepts, and under which the server converts no text.
    // RESET ALL restores the value given at login, so it cannot turn conversion on.
    this.#internals.startup = (parameters) => {
      const all = Object.entries({ ...parameters, client_encoding: 'SQL_ASCII' });
      const asBytes = new Map(all.map(([name, value]) => [name, Buffer.from(value).toString('latin1')]));
      this.#internals.stream.write(startupMessage(PROTOCOL_3_0, asBytes));
    };
  }

  override async connect(): Promise<this> {
    await super.connect();
    try {
      await this.#begin?.(this);
      if (this.#encoding !== undefined) await this.#useEncoding(this.#encoding);
    } catch (error) {
      await this.end();
      throw error;
    }
    return this;
  }

  async #useEncoding(encoding: string): Promise<void> {
    // The connection starts with client_encoding SQL_ASCII, under which COPY would not validate its input. Switch to
    // the database's own encoding.
    await this.query(`SET client_encoding = ${literal(encoding)}`);
    if (encoding === 'UTF8') return;
    this.codec = await loadCodec(this, encoding);
    const transcoder = new Transcoder(this.codec, false);
    const internals = this.#internals;
    const send = internals._send.bind(internals);
    internals._send = (bytes) => send(transcoder.toServer(bytes));
    const { stream } = internals;
    const [parse] = stream.listeners('data') as ((bytes: Buffer) => void)[];
    const convert = byMessage((message) => transcoder.fromServer(message));
    stream.off('data', parse).on('data', (piece: Buffer) => {
      try {
        parse(convert(piece));
      } catch (error) {
        stream.destroy(error as Error);
      }
    });
  }
}
