import { SENDER_CHANNEL } from '../../catalog/sql/constants.ts';

/** Where a NotificationResponse has the process ID, and the channel with the payload behind it. */
const PID_AT = 5;
const CHANNEL_AT = 9;
const OWN_CHANNEL = Buffer.from(`${SENDER_CHANNEL}\0`);

/**
 * Gives the notifications for one client the process IDs of the sessions that sent them, by which applications know
 * their own. PostgreSQL hands on those of one transaction without others between them.
 */
export class Senders {
  #named: { readonly deliverer: number; readonly sender: number } | undefined;

  /** Changes the NotificationResponse in place. False: it is not for the client. */
  pass(message: Buffer): boolean {
    const deliverer = message.readInt32BE(PID_AT);
    const payloadAt = CHANNEL_AT + OWN_CHANNEL.length;
    if (message.subarray(CHANNEL_AT, payloadAt).equals(OWN_CHANNEL)) {
      // Anybody can say anything there past the proxy, and then misnames only himself.
      const sender = Number(message.toString('latin1', payloadAt, message.length - 1)) | 0;
      this.#named = sender > 0 ? { deliverer, sender } : undefined;
      return false;
    }
    if (this.#named?.deliverer === deliverer) message.writeInt32BE(this.#named.sender, PID_AT);
    return true;
  }
}
