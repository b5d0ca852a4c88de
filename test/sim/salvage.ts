/** Checks what `pgmm force-quorum` would do if all nodes but one were lost at this moment. */
import { planSalvage } from '../../src/commit/core/salvage.ts';
import type { LogCommand } from '../../src/commit/core/types.ts';
import { parseGid } from '../../src/commit/gid.ts';
import { logIndex, type Gid } from '../../src/runtime/ids.ts';
import type { SimNode } from './node.ts';
import type { Oracle } from './oracle.ts';
import { Violation } from './trace.ts';

const decoder = new TextDecoder();
/** The number of entries to check at the end of the log. Earlier calls have checked the older entries. */
const RECENT = 30;

/** A cache of parsed commands, because every check reads the whole log. */
const commands = new WeakMap<Uint8Array, LogCommand>();

function commandOf(payload: Uint8Array): LogCommand | undefined {
  if (payload.length === 0) return undefined;
  if (!commands.has(payload)) commands.set(payload, JSON.parse(decoder.decode(payload)) as LogCommand);
  return commands.get(payload);
}

export function checkSalvage(node: SimNode, oracle: Oracle): void {
  const { id, postgres, storage, core } = node;
  if (postgres.prepared.size === 0) return;
  const entries = storage.durable.entries.map(({ index, payload }) => ({ index, command: commandOf(payload) }));
  const plan = planSalvage({
    entries,
    clientPrepared: [],
    decided: core.logState.index,
    hasCommitted: (index) => postgres.has(index),
    prepared: [...postgres.prepared.keys()],
  });
  const broken = (what: string): Violation => new Violation('salvage', `as the survivor, node ${id} would ${what}`);
  for (const { gid, action, isInDoubt, index = logIndex(0) } of plan) {
    if (action !== 'commit') continue;
    if (postgres.has(index)) throw broken(`commit ${gid} twice`);
    if (!isInDoubt && !oracle.commits.has(gid)) throw broken(`commit ${gid}, which the log does not commit`);
  }
  // The plan must commit, or list as in doubt, each transaction that the cluster committed with this node's vote.
  const first = Math.max(storage.durable.snapshot?.index ?? 0, oracle.log.length - RECENT);
  for (const [offset, { command }] of oracle.log.slice(first).entries()) {
    if (command?.type !== 'commit' || postgres.has(logIndex(first + offset + 1))) continue;
    const names: readonly Gid[] =
      parseGid(command.gid)?.node === id ? (command.members ?? [command.gid]) : [command.gid];
    for (const name of names.filter((one) => postgres.prepared.has(one))) {
      const found = plan.find(({ gid }) => gid === name);
      if (found?.action !== 'commit' && found?.isInDoubt !== true) throw broken(`drop ${name} in silence`);
    }
  }
}
