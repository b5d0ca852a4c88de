import { Message } from '../../../replication/pgoutput/messages.ts';

/**
 * The kind of an output plugin's message. Type `own` is a message about the proxy's own tables or replication origins.
 */
type Change =
  | { readonly type: 'begin' | 'commit' | 'row' | 'own' | 'other' }
  | { readonly type: 'message'; readonly prefix: string };

/** Classifies each message of one stream by its first bytes. */
export type PluginReader = (head: Buffer) => Change;

const OWN_SCHEMA = 'multimaster\0';

const has = (bytes: Buffer, at: number, text: string): boolean =>
  bytes.toString('latin1', at, at + text.length) === text;

function pgoutput(): PluginReader {
  const own = new Set<number>();
  // Between Stream Start and Stream Stop every change begins with a transaction ID.
  let isStreamed = false;
  return (head) => {
    const body = head.subarray(isStreamed ? 5 : 1);
    const row = (at: number): Change => ({ type: own.has(body.readUInt32BE(at)) ? 'own' : 'row' });
    switch (head[0]) {
      case Message.begin:
        return { type: 'begin' };
      case Message.commit:
        return { type: 'commit' };
      case Message.streamStart:
      case Message.streamStop:
        isStreamed = head[0] === Message.streamStart;
        return { type: 'other' };
      // The replication origin's name follows the LSN.
      case Message.origin:
        return { type: has(head, 9, 'pgmm_') ? 'own' : 'other' };
      case Message.relation:
        if (!has(body, 4, OWN_SCHEMA)) return { type: 'other' };
        own.add(body.readUInt32BE(0));
        return { type: 'own' };
      case Message.insert:
      case Message.update:
      case Message.delete:
        return row(0);
      // The first relation's OID follows the number of relations and the options.
      case Message.truncate:
        return row(5);
      // The prefix follows the flags and the LSN.
      case Message.message:
        return { type: 'message', prefix: body.toString('latin1', 9).split('\0')[0] };
      default:
        return { type: 'other' };
    }
  };
}

function testDecoding(head: Buffer): Change {
  const line = head.toString('latin1');
  const prefix = /^(?:streaming )?message: transactional: . prefix: ([^,]*)/.exec(line)?.[1];
  if (prefix !== undefined) return { type: 'message', prefix };
  if (line.startsWith('table ')) return { type: line.startsWith('table multimaster.') ? 'own' : 'row' };
  if (/^BEGIN(?: \d+)?$/.test(line)) return { type: 'begin' };
  return { type: /^COMMIT(?! PREPARED)/.test(line) ? 'commit' : 'other' };
}

/** Returns the reader for pgoutput or test_decoding. Other plugins get options that exclude the proxy's changes. */
export function readerFor(plugin: string | null): PluginReader | undefined {
  if (plugin === 'pgoutput') return pgoutput();
  return plugin === 'test_decoding' ? testDecoding : undefined;
}
