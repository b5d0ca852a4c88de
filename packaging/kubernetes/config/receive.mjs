/** Stores the WAL files that archive.sh sends, in /backup/ARCHIVE/wal. */
import { createHash, timingSafeEqual } from 'node:crypto';
import fs from 'node:fs';
import { createServer } from 'node:https';
import { buffer } from 'node:stream/consumers';
import { createSecureContext } from 'node:tls';

const digest = (text) => createHash('sha256').update(text).digest();

function sync(path) {
  const descriptor = fs.openSync(path, 'r');
  try {
    fs.fsyncSync(descriptor);
  } finally {
    fs.closeSync(descriptor);
  }
}

/** It is synchronous, so that a repeated request cannot overlap with the first. */
function store(archive, name, contents) {
  const [incoming, target] = [`${archive}/incoming`, `${archive}/wal/${name}`];
  fs.mkdirSync(`${archive}/wal`, { recursive: true });
  // After a crash, PostgreSQL can archive a file a second time.
  if (!fs.existsSync(target)) {
    fs.writeFileSync(incoming, contents, { mode: 0o600 });
    sync(incoming);
    fs.renameSync(incoming, target);
  } else if (!fs.readFileSync(target).equals(contents)) throw new Error(`${target} exists with other contents`);
  for (const directory of [`${archive}/wal`, archive, '/backup']) sync(directory);
}

async function receive(request) {
  const expected = `Bearer ${digest(fs.readFileSync('/secrets/password')).toString('hex')}`;
  if (!timingSafeEqual(digest(request.headers.authorization ?? ''), digest(expected)))
    throw new Error('wrong password');
  const [, archive, name] = /^\/(\d{8}T\d{6}Z)\/([0-9A-F]{8}[\w.]*)$/.exec(request.url) ?? [];
  if (request.method !== 'PUT' || name === undefined) throw new Error('expected PUT /ARCHIVE/WAL-FILE');
  store(`/backup/${archive}`, name, await buffer(request));
}

try {
  fs.writeFileSync('/backup/write-test', '');
  fs.rmSync('/backup/write-test');
} catch (error) {
  console.error(
    `user 999 cannot write to the volume pgmm-backup (${error.code}). Most storage classes do not apply fsGroup to a ` +
      'shared volume: make that user its owner, on the file server or with the mount options of the class.',
  );
  process.exit(1);
}

// Each connection reads the certificate, which may have been renewed.
const certificate = () => ({ cert: fs.readFileSync('/tls/tls.crt'), key: fs.readFileSync('/tls/tls.key') });
createServer({ SNICallback: (_, done) => done(null, createSecureContext(certificate())) }, (request, response) =>
  receive(request).then(
    () => response.end('archived\n'),
    (error) => {
      console.error(error.message);
      response.writeHead(500).end(`${error.message}\n`);
    },
  ),
).listen(6436);
// Process 1 gets only the signals that it handles.
process.on('SIGTERM', () => process.exit());
