/** Changes another node's entry in this node's configuration file, and in its running proxy. */
import { changesBetween } from '../../config/changes.ts';
import { readText } from '../../config/file-text.ts';
import { loadConfig, parseConfig } from '../../config/load.ts';
import { allNodes, isFollower, type Config, type NodeConfig } from '../../config/schema.ts';
import { rewriteConfig } from '../../proxy/operations/config-file.ts';
import type { NodeChange, ReloadAnswer } from '../../proxy/operations/reload.ts';
import { lockHolder } from '../../runtime/directory-lock.ts';
import type { NodeId } from '../../runtime/ids.ts';
import { poll } from '../dev/poll.ts';
import type { Print } from '../progress.ts';
import { askToReload } from '../reload.ts';
import { POLL_INTERVAL_MS, untilClear } from './waiting.ts';

export interface ChangeOptions {
  readonly config: string;
  /** In seconds. */
  readonly wait: number;
  readonly replace?: true;
  readonly dryRun?: true;
}

/** `edited` returns the new text of the file. */
export async function changeOwnFile(
  id: NodeId,
  edited: () => string,
  options: ChangeOptions,
  print: Print,
): Promise<void> {
  const { config: file, replace, dryRun } = options;
  const timeoutMs = options.wait * 1000;
  const config = loadConfig(file);
  if (id === config.node) throw new Error(`${file} belongs to node ${id} itself: run this command on each other node`);
  if (lockHolder(config.dataDir) === undefined)
    throw new Error(`the proxy of node ${config.node} must be running to check whether the other nodes are ready`);
  const [before, text] = [readText(file), edited()];
  const next = parseConfig(text, file);
  const differs = changesBetween(config, next).length > 0;
  const [former, entry] = [config, next].map((one) => allNodes(one).find((node) => node.id === id));
  if (differs && former !== undefined && entry !== undefined && !replace)
    throw new Error(`${file} has another entry for node ${id}: --replace overwrites it`);
  // Ask the running proxy whether the change is safe, and only then write it to the file. A proxy does not start
  // with a file that lacks a voter.
  const change = changeToCheck(id, former, entry);
  if (change !== undefined) await untilAgreed(config, change, timeoutMs, print);
  if (dryRun) {
    print(`node ${config.node} would continue with ${describeNodes(next)}`);
    return;
  }
  // The proxy can refuse the reload although it approved the change above, so retry. This happens if another node has
  // applied the same change meanwhile, and this proxy has yet to catch up with it.
  const { applied, afterRestart } = await poll(
    `${file} is applied`,
    () => apply(config, file, before, differs ? text : undefined),
    { timeoutMs, everyMs: POLL_INTERVAL_MS },
  );
  // The proxy has no objection to repeating a removal when the log has committed it.
  if (!votes(entry)) await untilAgreed(config, { node: id, leaves: true }, timeoutMs, () => undefined);
  for (const setting of applied) print(`applied: ${setting}`);
  for (const setting of afterRestart) print(`requires a restart of the proxy: ${setting}`);
  print(`node ${config.node} continues with ${describeNodes(next)}`);
  // A follower's file need not have the referee.
  if (!isFollower(next)) warnOfTwoVoters(next, print);
}

const votes = (entry: NodeConfig | undefined): boolean => entry?.follower === false;

function changeToCheck(node: NodeId, before?: NodeConfig, after?: NodeConfig): NodeChange | undefined {
  if (votes(before) !== votes(after)) return { node, leaves: votes(before) };
  return before === undefined && after !== undefined ? { node, leaves: false, isNewFollower: true } : undefined;
}

export function describeNodes({ nodes, followers }: Config): string {
  const [voting, following] = [nodes, followers].map((list) => list.map(({ id }) => id).join(', '));
  return `nodes ${voting}${following === '' ? '' : ` and follower${followers.length > 1 ? 's' : ''} ${following}`}`;
}

export function warnOfTwoVoters({ nodes, referee }: Config, print: Print): void {
  if (nodes.length === 2 && referee === undefined)
    print('warning: two nodes accept writes only while both are running');
}

/** Writes `text` to the file, if given, and has the proxy reload it. Restores the old text if the proxy refuses. */
async function apply(
  { dataDir }: Config,
  file: string,
  before: string,
  text: string | undefined,
): Promise<ReloadAnswer> {
  if (text !== undefined) await rewriteConfig(file, text);
  const answer = await askToReload(dataDir, { dryRun: false, isCommand: true });
  if (answer.problems.length === 0) return answer;
  if (text !== undefined) await rewriteConfig(file, before);
  throw new Error(answer.problems.join('; '));
}

function untilAgreed({ dataDir }: Config, about: NodeChange, timeoutMs: number, print: Print): Promise<void> {
  const objection = async (): Promise<string | null> => {
    const answer = await askToReload(dataDir, { dryRun: true, about });
    return answer.objection === undefined ? answer.problems.join('; ') : answer.objection;
  };
  return untilClear(`${about.leaves ? 'removing' : 'adding'} node ${about.node}`, objection, timeoutMs, print);
}
