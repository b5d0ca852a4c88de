import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { readBypasses } from '../../../src/cluster/bypass-record.ts';
import { IdentityFile, newIdentity, type Identity } from '../../../src/cluster/identity/identity.ts';
import { SUPERSEDED } from '../../../src/cluster/identity/peer-logs.ts';
import { parseConfig } from '../../../src/config/load.ts';
import type { Config } from '../../../src/config/schema.ts';
import { adopt, adoptLocked } from '../../../src/proxy/operations/adopt.ts';
import { findDamaged } from '../../../src/proxy/operations/damaged-files.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

describe('pgmm adopt --lost-log on a witness', () => {
  let dir: string;
  let config: Config;
  let voter: Identity;

  beforeEach(async () => {
    dir = makeTempDir('damaged');
    const nodes = [1, 2, 3].map((id) => ({ id, peer: { host: '127.0.0.1', port: id }, witness: id === 3 }));
    const cluster = { name: 'test', secret: '0123456789abcdef' };
    config = parseConfig(JSON.stringify({ node: 3, cluster, data_dir: dir, nodes }), 'pgmm.yaml');
    voter = { ...newIdentity('test', config.node), voice: { counts: true, founders: null } };
    mkdirSync(join(dir, 'raft'));
    await new IdentityFile(dir).save(voter);
  });
  afterEach(() => removeTempDir(dir));

  it.each([
    'raft/log-0000000001',
    'raft/snapshot-0000000000000007',
    ...['identity', 'referee', 'bypasses', 'sequences', 'logical-copy'].map((name) => `${name}.json`),
  ])('moves a damaged %s aside, and gives up the voting right', async (name) => {
    writeFileSync(join(dir, name), 'damaged');
    await adoptLocked(config, true, true);
    expect(await findDamaged(config)).toEqual([name.split('/')[0]]);
    await adopt(config, true);
    expect(await findDamaged(config)).toEqual([]);
    expect(readdirSync(dir, { recursive: true })).toContainEqual(expect.stringMatching(`^damaged-.*/${name}`));
    const { current } = new IdentityFile(dir);
    expect(current?.voice.counts).toBe(false);
    expect(current?.log).not.toBe(voter.log);
    expect(readBypasses(dir).unseen).toHaveLength(Number(name === 'bypasses.json'));
  });

  it("neither lifts a fence nor accepts another cluster's log", async () => {
    await new IdentityFile(dir).save({ ...voter, decided: SUPERSEDED });
    await expect(adopt(config, true)).rejects.toThrow('is fenced');
    await new IdentityFile(dir).save({ ...voter, cluster: 'other' });
    await expect(adopt(config, true)).rejects.toThrow('belongs to cluster "other"');
  });
});
