/**
 * Loaded into a proxy by proxy-with.mjs. While the file `damage` beside the proxy's configuration names a place and a
 * fault, such as "spool drop", the proxy damages the pieces that contain the word VICTIM there. With "once" as a third
 * word, the first damage removes the file.
 */
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { dirname, extname, join } from 'node:path';
import { pathToFileURL } from 'node:url';

const main = process.env.PGMM_TEST_MAIN;
const load = (name) => import(pathToFileURL(join(dirname(main), name + extname(main))).href);
const file = join(dirname(process.argv[process.argv.indexOf('--config') + 1]), 'damage');

const FAULTS = {
  drop: () => Buffer.alloc(0),
  repeat: (piece) => Buffer.concat([piece, piece]),
  alter: (piece) => Buffer.from(piece.toString('latin1').replace('VICTIM', 'VICTOR'), 'latin1'),
};

function damaged(place, bytes) {
  const piece = Buffer.from(bytes);
  if (!piece.includes('VICTIM') || !existsSync(file)) return bytes;
  const [where, fault, times] = readFileSync(file, 'utf8').split(' ');
  if (where !== place) return bytes;
  if (times === 'once') rmSync(file);
  return FAULTS[fault](piece);
}

/** Replaces a method by a function that gets the original as its first argument. */
function wrap({ prototype }, name, replacement) {
  const original = prototype[name];
  prototype[name] = function (...values) {
    return replacement(original.bind(this), ...values);
  };
}

const { TransactionSpool } = await load('replication/decode/spool');
wrap(TransactionSpool, 'append', (append, gid, bytes) => append(gid, damaged('spool', bytes)));
// The piece is a whole small transaction with its checksum.
wrap(TransactionSpool, 'complete', (complete, gid) => {
  const data = complete(gid);
  return data && damaged('announcement', data);
});

// The piece is the group's first member with its checksum, so only the list of members shows a loss.
const { CHECKSUM_RECORD } = await load('commit/checksum');
const { LocalData } = await load('cluster/local-data');
wrap(LocalData, 'keepSource', (keepSource, from, message) => {
  if (message.members === undefined) return keepSource(from, message);
  const data = Buffer.from(message.data);
  let end = 0;
  for (let type; type !== CHECKSUM_RECORD; end += 4 + data.readUInt32BE(end)) type = data[end + 4];
  keepSource(from, { ...message, data: Buffer.concat([damaged('group', data.subarray(0, end)), data.subarray(end)]) });
});

const { HistoryServer } = await load('replication/history/history-server');
wrap(HistoryServer, 'read', async (read, ...values) => {
  const answer = await read(...values);
  return { ...answer, pieces: answer.pieces.map((piece) => ({ ...piece, bytes: damaged('donor', piece.bytes) })) };
});
