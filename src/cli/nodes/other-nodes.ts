/** Asks other nodes to change their configuration files. */
import * as z from 'zod';
import type { Config } from '../../config/schema.ts';
import { NODES_SERVICE } from '../../features/join/nodes-service.ts';
import { commandText } from '../../runtime/command-text.ts';
import { stepOnFollower, stepOnVoters } from '../join/steps.ts';
import type { Print } from '../progress.ts';
import { RemoteNode } from '../restart/remote-node.ts';
import { untilClear } from './waiting.ts';

export interface FileChange {
  readonly operation: 'setRole' | 'remove';
  readonly input: unknown;
  /** The command with which the operator makes the same change. */
  readonly words: string;
}

/** A reason, or null if there is none. */
export const REASON = z.string().nullable();

/** Runs one operation of a node's NODES_SERVICE. */
export async function askNode(config: Config, id: number, operation: string, input: unknown = null): Promise<unknown> {
  const node = new RemoteNode(config, id, NODES_SERVICE);
  try {
    return await node.call(operation, input);
  } finally {
    await node.close();
  }
}

export const othersAmong = ({ node }: Config, entries: Config['nodes']): number[] =>
  entries.flatMap(({ id }) => (id === node ? [] : [id])).sort((a, b) => a - b);

const describeAnswer = (id: number, reason: string | null): string =>
  reason === null ? `node ${id} has the change` : `node ${id} must be configured manually: ${reason}`;

/** Asks the other voters in turn. Returns the step that is left for the operator, if any. */
export async function tellVoters(
  config: Config,
  { operation, input, words }: FileChange,
  timeoutMs: number,
  print: Print,
): Promise<string | undefined> {
  const left: number[] = [];
  for (const id of othersAmong(config, config.nodes)) {
    const tell = async (): Promise<null> => {
      const reason = REASON.parse(await askNode(config, id, operation, input));
      print(describeAnswer(id, reason));
      if (reason !== null) left.push(id);
      return null;
    };
    await untilClear(`node ${id} changes its configuration`, tell, timeoutMs, print);
  }
  return left.length === 0 ? undefined : stepOnVoters(left, commandText(words));
}

/** Asks each other follower once, and prints the command for those that fail. */
export async function tellFollowers(config: Config, change: FileChange, print: Print): Promise<void> {
  const tell = async (id: number): Promise<void> => {
    const reason = await askNode(config, id, change.operation, change.input).then(
      (answer) => REASON.parse(answer),
      (error: unknown) => (error as Error).message,
    );
    print(describeAnswer(id, reason));
    if (reason !== null) print(stepOnFollower(id, commandText(change.words)));
  };
  await Promise.all(othersAmong(config, config.followers).map(tell));
}
