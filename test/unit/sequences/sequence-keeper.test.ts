import { setImmediate as nextTurn } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import { idleLease } from '../../support/idle-lease.ts';
import { parseConfig } from '../../../src/config/load.ts';
import { Databases } from '../../../src/proxy/databases.ts';
import { SequenceKeeper } from '../../../src/features/sequences/blocks/sequence-keeper.ts';
import { createLogger } from '../../../src/runtime/log.ts';

const nodes = [{ id: 1, peer: { host: 'node1', port: 1 } }];
const config = parseConfig(JSON.stringify({ node: 1, cluster: { name: 'c', secret: 'x'.repeat(16) }, nodes }), 'f');
const log = createLogger('silent');

const unused = (): never => {
  throw new Error('not to be called');
};

/** Returns a keeper whose connection attempts all fail, and the list of databases that it has tried. */
function keeperOf(objects: Databases): [SequenceKeeper, string[]] {
  const tried: string[] = [];
  const keeper = new SequenceKeeper({
    objects,
    log,
    databases: () => [],
    nodes: () => [],
    isMixed: () => false,
    converts: () => false,
    onConverted: () => undefined,
    reportUnordered: () => Promise.resolve(undefined),
    safety: () => undefined,
    carry: unused,
    commits: { lease: idleLease(), refusal: () => undefined, allocate: unused, begin: unused },
    connect: (database) => {
      tried.push(database);
      return Promise.reject(new Error('no server'));
    },
  });
  return [keeper, tried];
}

describe('new values of a sequence', () => {
  it('wait while a job has closed their database, but not for other databases', async () => {
    const objects = new Databases({
      config,
      log,
      replica: unused,
      clientPrepared: () => [],
      hasTransactions: () => false,
      connectedParts: () => [],
      dropped: unused,
      isDroppedElsewhere: unused,
      isMember: () => true,
      absentNodes: () => [],
      followersBehind: unused,
      setTemplateLost: unused,
    });
    const [keeper, tried] = keeperOf(objects);
    objects.blockClients(['shop']);
    const waiting = keeper.extend('shop', 20_000);
    await keeper.extend('other', 20_000);
    await nextTurn();
    expect(new Set(tried)).toEqual(new Set(['other']));
    objects.blockClients([]);
    await waiting;
    expect(new Set(tried)).toEqual(new Set(['other', 'shop']));
  });
});
