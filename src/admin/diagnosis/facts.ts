import { commandText } from '../../runtime/command-text.ts';
import type { ClusterStatus } from '../status.ts';
import { command, type SuggestedCommand } from './finding.ts';
import type { DiskSpace, Failure } from './observations.ts';

export type Viewpoint = Pick<ClusterStatus, 'node' | 'configFile'>;

/** What is known about a node whose proxy gives no status. */
export interface ProxyDown extends Viewpoint {
  /** `unknown` means that the process exists but does not answer, or that `data_dir` may not be read. */
  readonly proxy: 'stopped' | 'unknown';
  /** The error that prevents the proxy from running. */
  readonly failure?: Failure | undefined;
  readonly dataDir?: DiskSpace | undefined;
}

export const isWitness = ({ postgres }: ClusterStatus): boolean => postgres.address === 'none';

export const isFollower = ({ notFollowing }: ClusterStatus): boolean => notFollowing !== undefined;

/** Whether the node does its work, which is to accept writes, or on a follower to serve reads. */
export const isReady = ({ writable, notFollowing }: ClusterStatus): boolean => writable || notFollowing?.length === 0;

/** Returns a pgmm command for the node that is being diagnosed. */
export function runHere(here: Viewpoint, words: string, condition?: string): SuggestedCommand {
  return command(here.node, commandText(words, here.configFile), condition);
}

/** Returns the command that shows a peer's own diagnosis. The path of the peer's configuration is not known here. */
export const statusOn = (node: number): SuggestedCommand => command(node, 'pgmm status');

export const readLog = (node: number): SuggestedCommand => command(node, 'journalctl -u pgmm -n 50 --no-pager');
