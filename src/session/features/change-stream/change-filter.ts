import { RESERVED_PREFIX, SUBSCRIBED_PREFIX, UNCHECKED_PREFIX } from '../../../postgres/message-prefixes.ts';
import type { FilterAction } from '../../../wire/message-filter.ts';
import type { StreamPlan } from './command.ts';
import type { PluginReader } from './plugins.ts';

/** The offset of the output plugin's message in a CopyData message that contains XLogData. */
const PAYLOAD = 30;
const XLOG_DATA = 0x77;

/** Decides which messages a logical replication client gets. multimaster.filter_change() has the same rules. */
export class ChangeFilter {
  readonly #read: PluginReader;
  readonly #wants: ReadonlySet<NonNullable<StreamPlan['wants']>[number]>;
  /** The transaction's begin message, buffered until a change is forwarded, so that empty transactions are omitted. */
  #begin: Buffer | undefined;
  #isSubscribed = false;

  constructor(read: PluginReader, { wants }: StreamPlan) {
    this.#read = read;
    this.#wants = new Set(wants);
  }

  /** Decides whether to forward a CopyData message. `head` is its first bytes, enough for a whole begin message. */
  decide(head: Buffer): FilterAction {
    if (head[5] !== XLOG_DATA) return true;
    const change = this.#read(head.subarray(PAYLOAD));
    switch (change.type) {
      case 'begin':
        if (this.#wants.has('empty')) return true;
        this.#begin = Buffer.from(head);
        return false;
      case 'commit': {
        const isEmpty = this.#begin !== undefined;
        this.#begin = undefined;
        return !isEmpty;
      }
      case 'message':
        if (change.prefix === SUBSCRIBED_PREFIX || change.prefix === UNCHECKED_PREFIX)
          this.#isSubscribed = change.prefix === SUBSCRIBED_PREFIX;
        return this.#wants.has('messages') && !change.prefix.startsWith(RESERVED_PREFIX) && this.#pass();
      case 'row':
        return (!this.#isSubscribed || this.#wants.has('subscribed')) && this.#pass();
      case 'own':
        return false;
      case 'other':
        return this.#pass();
    }
  }

  #pass(): FilterAction {
    const before = this.#begin;
    this.#begin = undefined;
    return before === undefined || { before, passes: true };
  }
}
