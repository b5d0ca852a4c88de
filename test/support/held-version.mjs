/**
 * Loaded into a proxy by proxy-with.mjs. The leader records the protocol version of the last release, as if one voter
 * ran that release, until the cluster's folder has the file `upgraded`.
 */
import { existsSync, readFileSync } from 'node:fs';
import { dirname, extname, join } from 'node:path';
import { pathToFileURL } from 'node:url';

const main = process.env.PGMM_TEST_MAIN;
const load = (name) => import(pathToFileURL(join(dirname(main), name + extname(main))).href);
const config = process.argv[process.argv.indexOf('--config') + 1];
const file = join(dirname(config), '..', 'upgraded');
const self = Number(/^node: (\d+)/m.exec(readFileSync(config, 'utf8'))[1]);

const { LeaderDuties } = await load('cluster/core/leader-duties');
const { OLDEST_VERSION } = await load('commit/core/protocol-version');
const { onVersion } = LeaderDuties.prototype;
LeaderDuties.prototype.onVersion = function (from, version) {
  // The leader sends itself no heartbeats, which would correct its own version later.
  onVersion.call(this, from, from === self || existsSync(file) ? version : OLDEST_VERSION);
};
