import { Option } from 'commander';
import type { Config } from '../config/schema.ts';
import { describeSlots, foreignSlots } from '../features/reclone/foreign-slots.ts';
import { ask, type Print } from './progress.ts';

export interface SlotOptions {
  readonly dropSlots?: true;
  readonly dryRun?: boolean;
}

export const dropSlotsOption = (): Option =>
  new Option(
    '--drop-slots',
    "do not ask before dropping the replication slots of this server's consumers and standbys",
  );

/**
 * Prints the replication slots of other programs that would be lost if this node's data were replaced with a copy. If
 * there are any, throws unless the operator confirms.
 */
export async function confirmDroppedSlots(config: Config, options: SlotOptions, print: Print): Promise<void> {
  const slots = await foreignSlots(config);
  if (slots instanceof Error) {
    print(`could not list the replication slots that a copy drops: ${slots.message}`);
    return;
  }
  if (slots.length === 0) return;
  const loss = `the copy drops ${describeSlots(slots)}, whose consumers or standbys must then start again from nothing`;
  print(loss);
  if (options.dryRun === true || options.dropSlots === true) return;
  if (!/^y(?:es)?$/i.test((await ask('Continue? (y/N) ')) ?? ''))
    throw new Error('nothing was requested: use --drop-slots to continue');
}
