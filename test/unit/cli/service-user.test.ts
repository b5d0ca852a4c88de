import { chownSync, lchownSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { ownerOfNode } from '../../../src/cli/service-user.ts';

describe.skipIf(process.getuid?.() !== 0)('the user of a command that root starts', () => {
  let dir: string;
  const at = (name: string): string => join(dir, name);
  const userOf = (command: string, file = 'pgmm.yaml'): Promise<string | undefined> =>
    ownerOfNode([command, '--config', at(file)]);

  beforeEach(() => {
    dir = mkdtempSync(join(tmpdir(), 'service-user-'));
    mkdirSync(at('data'));
    writeFileSync(at('pgmm.yaml'), 'data_dir: data');
  });
  afterEach(() => rmSync(dir, { recursive: true }));

  it.each(['restore', 'import', 'run', 'check'])('is the owner of the configuration for %s', async (command) => {
    expect(await userOf(command)).toBeUndefined();
    chownSync(at('pgmm.yaml'), 1, 1);
    expect(await userOf(command)).toBe('1');
    chownSync(at('data'), 2, 2);
    expect(await userOf(command)).toBe('1');
  });

  it('is the owner of a link to the configuration', async () => {
    symlinkSync(at('pgmm.yaml'), at('link'));
    lchownSync(at('link'), 1, 1);
    expect(await userOf('restore', 'link')).toBe('1');
  });

  it("is the owner of data_dir if the configuration is root's", async () => {
    chownSync(at('data'), 2, 2);
    expect([await userOf('restore'), await userOf('backup')]).toEqual(['2', undefined]);
  });
});
