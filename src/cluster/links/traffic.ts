import type { BulkMessage, PeerMessage } from '../messages.ts';

/** Counts the traffic of all peer links, for the metrics. */
export class PeerTraffic {
  /** The numbers of bytes sent and received. */
  sent = 0;
  received = 0;
  /** The messages sent on control links, by type. */
  readonly messages = new Map<string, number>();

  countSent(message: PeerMessage | BulkMessage, bytes: number): void {
    this.sent += bytes;
    if ('t' in message) this.messages.set(message.t, (this.messages.get(message.t) ?? 0) + 1);
  }

  countReceived(bytes: number): void {
    this.received += bytes;
  }
}
