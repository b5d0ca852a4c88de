// Builds the messages that name a prepared statement. A name is decoded as Latin-1, so encoding it in the same way
// restores the client's bytes.
import { message } from './backend-messages.ts';
import { Frontend } from './codes.ts';
import { FrontendWriter, type Text } from './frontend.ts';

const about = (type: number, name: string): Buffer => message(type, Buffer.from(`S${name}\0`, 'latin1'));

export const closeStatement = (name: string): Buffer => about(Frontend.close, name);

export const describeStatement = (name: string): Buffer => about(Frontend.describe, name);

/** `types` is the encoded list of parameter types. */
export const parseStatement = (name: string, sql: Text, types?: Buffer): Buffer =>
  new FrontendWriter(256).parse(Buffer.from(name, 'latin1'), sql, types).take();
