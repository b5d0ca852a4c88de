import type { NodeEffect, NodeEvent } from '../../src/cluster/core/types.ts';
import type { PeerMessage } from '../../src/cluster/messages.ts';

/** Formats an event for the trace. Returns undefined for routine events, such as ticks and heartbeats. */
export function describeEvent(event: NodeEvent): string | undefined {
  switch (event.type) {
    case 'tick':
    case 'checked':
    case 'leadership':
    case 'leadership-confirmed':
      return undefined;
    case 'entry':
      return `reads ${event.entry.index}`;
    case 'message':
      return event.message.t === 'beat' || event.message.t === 'proof'
        ? undefined
        : `<- n${event.from} ${describeMessage(event.message)}`;
    case 'postgres-up':
      return `sees its server at ${event.committed} (${event.progress.highest}), prepared: ${[...event.prepared.keys()].join(' ') || 'none'}`;
    case 'gap-filled':
      return `gap ${event.from}..${event.to} filled: ${event.entries.map(({ index, gid }) => `${index} ${gid}`).join(', ')}`;
    default:
      return JSON.stringify(event);
  }
}

export function describeEffect(effect: NodeEffect): string | undefined {
  switch (effect.type) {
    case 'send':
      return effect.message.t === 'proof' ? undefined : `-> n${effect.to} ${describeMessage(effect.message)}`;
    case 'commit':
      return `COMMIT PREPARED ${effect.entry.gid} as ${effect.entry.index}`;
    case 'check':
    case 'confirm-leadership':
    case 'release':
    case 'answer':
      return undefined;
    default:
      return JSON.stringify(effect);
  }
}

function describeMessage(message: PeerMessage): string {
  switch (message.t) {
    case 'raft':
      return 'raft';
    case 'vote':
      return `vote ${message.error === undefined ? 'yes' : `no (${message.error.sqlstate})`} on ${message.gid} in epoch ${message.epoch}`;
    case 'propose':
      return `propose in term ${message.term} as of ${message.asOf}: ${JSON.stringify(message.command)} votes ${JSON.stringify(message.votes)}`;
    default:
      return JSON.stringify(message);
  }
}
