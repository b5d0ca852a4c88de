import type pg from 'pg';
import { OWN_SEARCH_PATH } from '../own-session.ts';
import { Codec, type Equivalent } from './codec.ts';

/**
 * Lists the characters of the database's encoding that survive a round trip through UTF-8. The query tries every byte
 * sequence that can be a character.
 */
const EQUIVALENTS = `
SELECT pg_catalog.set_config('search_path', '${OWN_SEARCH_PATH}', true);
DO $do$
DECLARE
  server_encoding name := getdatabaseencoding();
  original bytea;
  converted bytea;
  equivalents text[] := '{}';
BEGIN
  FOR original IN
    SELECT decode(to_hex(b), 'hex') FROM generate_series(128, 255) b
    UNION ALL
    SELECT decode('8e' || to_hex(b), 'hex') FROM generate_series(161, 254) b WHERE server_encoding ~ '^EUC_J'
    UNION ALL
    SELECT decode(plane || to_hex(a) || to_hex(b), 'hex')
    FROM generate_series(161, 254) a, generate_series(161, 254) b, unnest(CASE
      WHEN server_encoding = 'EUC_TW' THEN ARRAY['', '8ea1', '8ea2', '8ea3', '8ea4', '8ea5', '8ea6', '8ea7']
      WHEN server_encoding ~ '^EUC_J' THEN ARRAY['', '8f']
      WHEN server_encoding ~ '^EUC_' THEN ARRAY[''] END) plane
  LOOP
    BEGIN
      converted := convert(original, server_encoding, 'UTF8');
      IF convert(converted, 'UTF8', server_encoding) = original THEN
        equivalents := array_append(equivalents, encode(original, 'hex') || ':' || encode(converted, 'hex'));
      END IF;
    EXCEPTION WHEN untranslatable_character OR character_not_in_repertoire THEN
      NULL; -- The character is escaped.
    END;
  END LOOP;
  PERFORM set_config('multimaster.equivalents', array_to_string(equivalents, ' '), true);
END $do$;
SELECT current_setting('multimaster.equivalents') AS list`;

/**
 * The broken bar (U+00A6) in EUC_JP. PostgreSQL converts it to these bytes, but converts the bytes back to a different
 * code point. The EQUIVALENTS query finds only round trips, and so misses this pair.
 */
const BROKEN_BAR: Equivalent = [Buffer.from('8fa2c3', 'hex'), Buffer.from('\u00a6')];

/**
 * The cache of codecs by encoding. The two initial entries have empty tables, because PostgreSQL has no conversion
 * between these encodings and UTF-8.
 */
const codecs = new Map(['SQL_ASCII', 'MULE_INTERNAL'].map((encoding) => [encoding, new Codec(encoding, [])]));
const loading = new Map<string, Promise<unknown>>();

/** Returns the codec of the client's database. A process reads PostgreSQL's conversion table once for each encoding. */
export async function loadCodec(client: pg.ClientBase, encoding: string): Promise<Codec> {
  if (loading.has(encoding)) await loading.get(encoding);
  const known = codecs.get(encoding);
  if (known !== undefined) return known;
  const read = readCodec(client, encoding);
  // Concurrent callers wait for this codec. If loading fails, each of them tries again over its own connection.
  loading.set(encoding, Promise.allSettled([read]));
  return await read;
}

async function readCodec(client: pg.ClientBase, encoding: string): Promise<Codec> {
  const results = (await client.query(EQUIVALENTS)) as unknown as pg.QueryResult<{ list: string }>[];
  const equivalents = results[2].rows[0].list.split(' ').map((pair): Equivalent => {
    const [server, utf8] = pair.split(':');
    return [Buffer.from(server, 'hex'), Buffer.from(utf8, 'hex')];
  });
  const codec = new Codec(encoding, encoding === 'EUC_JP' ? [BROKEN_BAR, ...equivalents] : equivalents);
  codecs.set(encoding, codec);
  return codec;
}
