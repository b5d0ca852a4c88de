import type { Config } from '../../config/schema.ts';
import { editedConfig, rewriteConfig } from '../../proxy/operations/config-file.ts';
import { leave } from '../../proxy/operations/leave.ts';
import { refuseServerInUse } from '../../proxy/other-proxy.ts';
import { commandText } from '../../runtime/command-text.ts';
import { lockDirectory } from '../../runtime/directory-lock.ts';
import type { Print } from '../progress.ts';
import { isRestoredFrom, putLogAside } from './state.ts';

export interface FollowerOptions {
  readonly config: string;
  readonly followerOf?: string;
  readonly dryRun?: true;
}

/**
 * Detaches a follower from its cluster, and gives it the restored cluster's name. It is not restored itself, because
 * only the nodes that begin a decision log can show that they have the same data.
 */
export async function restoreFollower(config: Config, options: FollowerOptions, print: Print): Promise<void> {
  const { node, cluster, dataDir } = config;
  const { config: file, followerOf: name = '', dryRun } = options;
  if (!isRestoredFrom(name, cluster.name))
    throw new Error(
      `node ${node} is a follower: restore the members, and specify --follower-of with the name that they print`,
    );
  const outcome = `a follower of cluster "${name}"`;
  if (cluster.name === name) {
    print(`node ${node} is already ${outcome}`);
    return;
  }
  const renamed = editedConfig(file, (document) => document.setIn(['cluster', 'name'], name));
  if (dryRun) {
    print(`would move the decision log aside, and make node ${node} ${outcome}`);
    return;
  }
  await leave(config, { removed: true }, () => refuseServerInUse(config));
  const release = lockDirectory(dataDir);
  try {
    print(`the former decision log is in ${await putLogAside(dataDir)}`);
    await rewriteConfig(file, renamed);
  } finally {
    release();
  }
  print(`node ${node} is ${outcome}`);
  print(`Next: run "${commandText('reclone')}" to request a copy of the restored data, and start the proxy`);
}
