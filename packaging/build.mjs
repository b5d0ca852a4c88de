// `npm run build`: writes dist/.
import { chmodSync, utimesSync } from 'node:fs';
import { bundle } from './bundle.mjs';

await bundle('.');
await import('./copy-sql.mjs');
await import('./record-commit.mjs');
chmodSync('dist/main.js', 0o755);
// The time of this file shows a running proxy that new workers would have other code or SQL; see WorkerProgram.
utimesSync('dist/proxy/worker.js', new Date(), new Date());
