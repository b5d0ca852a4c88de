import { commandText } from '../../runtime/command-text.ts';
import type { NodeId } from '../../runtime/ids.ts';

/**
 * A node's secrets, compared with the secret that is configured on this node.
 *
 * - `same`: the node accepts only that secret.
 * - `both`: the node is configured with that secret, and still accepts the old one.
 * - `old`: the node accepts only the secret that this node is replacing.
 * - `other`: the node is changing to another secret.
 * - `unknown`: the node is connected, but has sent no report.
 * - `away`: the node is not connected.
 */
export type SecretState = 'same' | 'both' | 'old' | 'other' | 'unknown' | 'away';

export interface SecretProgress {
  /** Whether this node still accepts an old secret. */
  readonly isChanging: boolean;
  readonly peers: readonly { readonly id: NodeId; readonly state: SecretState }[];
}

export const peersIn = ({ peers }: SecretProgress, ...states: SecretState[]): NodeId[] =>
  peers.filter(({ state }) => states.includes(state)).map(({ id }) => id);

export const nodesText = (ids: readonly NodeId[]): string => `node${ids.length > 1 ? 's' : ''} ${ids.join(', ')}`;

/** Returns the operator's next step, or undefined if no connected node is changing its secret. */
export function nextStep(progress: SecretProgress): string | undefined {
  const other = peersIn(progress, 'other');
  if (other.length > 0)
    return progress.isChanging
      ? `the new cluster.secret differs on ${nodesText(other)}: correct it there or here, and run "pgmm reload"`
      : `set cluster.secret here as on ${nodesText(other)}, and run "${commandText('reload')}"`;
  if (!progress.isChanging) {
    const both = peersIn(progress, 'both');
    return both.length === 0 ? undefined : `run "pgmm secret" on ${nodesText(both)}, where the old secret still works`;
  }
  const old = peersIn(progress, 'old', 'unknown');
  if (old.length > 0) return `on ${nodesText(old)}, set the same cluster.secret, and run "pgmm reload"`;
  const away = peersIn(progress, 'away');
  const finish = `run "${commandText('secret --finish')}" to retire the old secret now`;
  return away.length === 0 ? finish : `start ${nodesText(away)} with the new cluster.secret, or ${finish}`;
}
