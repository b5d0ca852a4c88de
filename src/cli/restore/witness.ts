import { IdentityFile } from '../../cluster/identity/identity.ts';
import type { Config } from '../../config/schema.ts';
import { editedConfig, rewriteConfig } from '../../proxy/operations/config-file.ts';
import { lockDirectory } from '../../runtime/directory-lock.ts';
import type { Print } from '../progress.ts';
import { isRestoredFrom, putLogAside } from './state.ts';

export interface WitnessOptions {
  readonly config: string;
  readonly witnessOf?: string;
  readonly dryRun?: true;
}

/** Gives a witness the restored cluster's name and an empty decision log. A witness has no data to restore. */
export async function restoreWitness(config: Config, options: WitnessOptions, print: Print): Promise<void> {
  const { node, cluster, dataDir } = config;
  const { config: file, witnessOf: name = '', dryRun } = options;
  if (!isRestoredFrom(name, cluster.name))
    throw new Error(`node ${node} is a witness: specify --witness-of with the name that a restored node has printed`);
  const outcome = `a witness of cluster "${name}"`;
  const hasFormerLog = (new IdentityFile(dataDir).current?.cluster ?? cluster.name) !== name;
  if (cluster.name === name && !hasFormerLog) {
    print(`node ${node} is already ${outcome}`);
    return;
  }
  const renamed = editedConfig(file, (document) => document.setIn(['cluster', 'name'], name));
  if (dryRun) {
    print(`would move the decision log aside, and make node ${node} ${outcome}`);
    return;
  }
  const release = lockDirectory(dataDir);
  try {
    if (hasFormerLog) print(`the former decision log is in ${await putLogAside(dataDir)}`);
    await rewriteConfig(file, renamed);
  } finally {
    release();
  }
  print(`node ${node} is ${outcome}`);
}
