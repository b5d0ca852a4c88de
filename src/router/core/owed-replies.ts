import { Backend, Frontend } from '../../wire/codes.ts';

const codesOf = (types: string): ReadonlySet<number> => new Set(Array.from(types, (type) => type.charCodeAt(0)));

/** Parse, Bind, Describe, Execute and Close. */
export const ANSWERED = codesOf('PBDEC');
/** The replies of which each of those messages gets exactly one, unless it fails. */
export const ANSWERS = codesOf('123TnCIs');
/** Query, FunctionCall and Sync, which ReadyForQuery answers. */
const CLOSING = codesOf('QFS');

const endsCopy = ({ type }: Sent): boolean => type === Frontend.copyDone || type === Frontend.copyFail;

interface Sent {
  readonly type: number;
  /** Whether the router has sent the message for itself. */
  readonly isOwn: boolean;
}

/** The messages that a server has yet to answer. It follows "Message Flow" in PostgreSQL's manual. */
export class OwedReplies {
  #queue: Sent[] = [];
  /** After an error, the server discards messages until a Sync. During COPY FROM STDIN, it ignores Sync. */
  #state: 'normal' | 'discarding' | 'copying' = 'normal';
  #ownCount = 0;

  get awaitsOwn(): boolean {
    return this.#ownCount > 0;
  }

  add(type: number, isOwn: boolean): void {
    const sent = { type, isOwn };
    if (this.#state === 'copying') {
      if (endsCopy(sent)) this.#state = 'normal';
      return;
    }
    if (this.#state === 'discarding' && type !== Frontend.sync) return;
    this.#state = 'normal';
    if (!ANSWERED.has(type) && !CLOSING.has(type) && !endsCopy(sent)) return;
    this.#queue.push(sent);
    this.#ownCount += Number(isOwn);
  }

  /** Records a reply other than an asynchronous message. Returns true if it answers one of the router's messages. */
  answer(type: number): boolean {
    // The server ignores the end of a COPY that has failed.
    while (this.#queue.length > 0 && endsCopy(this.#queue[0])) this.#queue.shift();
    const first = this.#queue.at(0);
    if (first === undefined) return false;
    const isExtended = ANSWERED.has(first.type);
    if (type === Backend.copyInResponse) this.#beginCopy();
    else if (type === Backend.error) this.#fail(isExtended);
    else if (isExtended ? ANSWERS.has(type) : type === Backend.ready) this.#remove(1);
    return first.isOwn;
  }

  #beginCopy(): void {
    const end = this.#queue.findIndex(endsCopy);
    this.#queue = [this.#queue[0], ...(end < 0 ? [] : this.#queue.slice(end + 1))];
    this.#ownCount = this.#queue.filter(({ isOwn }) => isOwn).length;
    if (end < 0) this.#state = 'copying';
  }

  #fail(isExtended: boolean): void {
    const sync = isExtended ? this.#queue.findIndex(({ type }) => type === Frontend.sync) : 0;
    this.#remove(sync < 0 ? this.#queue.length : sync);
    if (sync < 0) this.#state = 'discarding';
    else if (this.#state === 'copying' && this.#queue.length <= 1) this.#state = 'normal';
  }

  #remove(count: number): void {
    for (const { isOwn } of this.#queue.splice(0, count)) this.#ownCount -= Number(isOwn);
  }
}
