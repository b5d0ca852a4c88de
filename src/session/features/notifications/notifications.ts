import { SENDER_CHANNEL } from '../../../catalog/sql/constants.ts';
import { readErrorFields } from '../../../wire/backend-messages.ts';

/** The offsets of the process ID and the channel name in a NotificationResponse. The payload follows the name. */
const PID_AT = 5;
const CHANNEL_AT = 9;
const OWN_CHANNEL = Buffer.from(`${SENDER_CHANNEL}\0`);

/**
 * Restores the original sender's process ID in the notifications for one client. Applications use that ID to recognize
 * their own notifications.
 *
 * Notifications are delivered by a backend of the proxy, so they arrive with that backend's ID. That backend therefore
 * first sends the original ID, in an extra notification on SENDER_CHANNEL. This works because PostgreSQL never
 * interleaves the notifications of different transactions.
 */
export class Senders {
  #named: { readonly deliverer: number; readonly sender: number } | undefined;

  /** Rewrites a NotificationResponse in place. Returns false if the message is internal and must be dropped. */
  pass(message: Buffer): boolean {
    const deliverer = message.readInt32BE(PID_AT);
    const payloadAt = CHANNEL_AT + OWN_CHANNEL.length;
    if (message.subarray(CHANNEL_AT, payloadAt).equals(OWN_CHANNEL)) {
      // A session that bypasses the proxy can forge this payload, but that mislabels only its own notifications.
      const sender = Number(message.toString('latin1', payloadAt, message.length - 1)) | 0;
      this.#named = sender > 0 ? { deliverer, sender } : undefined;
      return false;
    }
    if (this.#named?.deliverer === deliverer) message.writeInt32BE(this.#named.sender, PID_AT);
    return true;
  }
}

/** Receives the messages of trace_notify (local-notify.ts). */
export class NotifyTrace {
  /** Whether the backend is known to have run LISTEN. */
  hasListened = false;
  #hasWork = false;

  /** Returns false if the notice is not such a message. */
  read(notice: Buffer): boolean {
    if (!notice.includes('\0Fasync.c\0')) return false;
    const { V: severity, R: routine = '' } = readErrorFields(notice);
    if (severity !== 'DEBUG') return false;
    if (routine === 'PreCommit_Notify') this.#hasWork = true;
    else if (routine === 'BecomeRegisteredListener' || routine.startsWith('Exec_')) this.hasListened = true;
    return true;
  }

  /** Whether a commit since the last call had a NOTIFY, LISTEN or UNLISTEN to carry out. */
  take(): boolean {
    const hasWork = this.#hasWork;
    this.#hasWork = false;
    return hasWork;
  }
}
