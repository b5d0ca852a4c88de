import { GATE_SQLSTATE } from '../../../catalog/sql/constants.ts';
import { PgError } from '../../../runtime/errors.ts';
import { readErrorFields, readSqlState } from '../../../wire/backend-messages.ts';
import { Backend } from '../../../wire/codes.ts';
import type { Mailbox } from '../../../ports/schema.ts';
import { InjectedSegment, Segment } from '../../backend/segments.ts';

interface Injected {
  readonly segment: InjectedSegment;
  readonly sql: string;
}

/**
 * Receives the server's replies to a CALL or DO that ends transactions itself (catalog/sql/transactions/gate.sql). When
 * the procedure has stopped at a gate, its backend executes the statements that the proxy passes to `inject`. The
 * procedure's transactions can therefore take the usual commit path. Injecting COMMIT lets the procedure continue to
 * its next gate. Injecting ROLLBACK terminates the procedure.
 */
export class Gate extends Segment {
  readonly isFromClient = true;
  /** Where the procedure waits: before a COMMIT, at the beginning of the next transaction, or before an unlock. */
  at: 'commits' | 'begins' | 'unlocks' | undefined;
  /** The error of a cancel request or timeout that arrived while the procedure waited at a gate. */
  canceled: PgError | undefined;
  /**
   * The messages with the procedure's OUT parameters and command tag. They are buffered, because PostgreSQL can send
   * them before the last transaction commits or fails.
   */
  readonly answer: Buffer[] = [];
  readonly #mailbox: Mailbox;
  readonly #unreachable: (error: unknown) => void;
  readonly #waiting: Injected[] = [];
  #running: Injected | undefined;
  #token = '';

  constructor(mailbox: Mailbox, unreachable: (error: unknown) => void) {
    super();
    this.closed = true;
    this.#mailbox = mailbox;
    this.#unreachable = unreachable;
  }

  /** Whether the procedure waits at a gate, and is not running a statement for the proxy. */
  get isSettled(): boolean {
    return this.at !== undefined && this.#running === undefined;
  }

  inject(sql: string): InjectedSegment {
    const segment = new InjectedSegment();
    this.#waiting.push({ segment, sql });
    this.#postNext();
    return segment;
  }

  /** Called when the procedure has ended. Returns the proxy's statements that were queued behind the final COMMIT. */
  end(): readonly Injected[] {
    const all = [...(this.#running === undefined ? [] : [this.#running]), ...this.#waiting];
    const last = all.findIndex(({ sql }) => sql === 'COMMIT');
    for (const { segment } of all.splice(0, last === -1 ? all.length : last + 1)) {
      segment.failed = this.failed;
      segment.done = true;
    }
    this.at = undefined;
    return all;
  }

  wants(type: number): boolean {
    return [Backend.notice, Backend.rowDescription, Backend.dataRow, Backend.commandComplete].some(
      (one) => one === type,
    );
  }

  stream(type: number): boolean {
    return type === Backend.notification;
  }

  whole(type: number, message: Buffer): boolean {
    if (type !== Backend.notice) this.answer.push(Buffer.from(message));
    else if (readSqlState(message) === GATE_SQLSTATE) this.#onGateNotice(readErrorFields(message)['M'] ?? '');
    else return true;
    return false;
  }

  #onGateNotice(notice: string): void {
    const [event, token = '', hex = ''] = notice.split(' ');
    const payload = Buffer.from(hex, 'hex').toString();
    if (event === 'canceled') this.canceled = new PgError('57014', payload);
    if (event === 'canceled' || token === this.#token) return;
    this.#token = token;
    if (event === 'commits' || event === 'begins' || event === 'unlocks') this.at = event;
    else this.#running?.segment.rows.push(readRecord(payload));
    if (this.#running !== undefined) this.#running.segment.done = true;
    this.#running = undefined;
    this.#postNext();
  }

  #postNext(): void {
    if (!this.isSettled) return;
    this.#running = this.#waiting.shift();
    if (this.#running !== undefined) this.#mailbox.post(this.#token, this.#running.sql).catch(this.#unreachable);
  }
}

/**
 * The state of a CALL or DO that ends transactions itself (call.ts). The session's connection is busy with that
 * statement, so the proxy passes its own statements to the procedure through `#mailbox`. The mailbox is open from
 * before the CALL or DO is sent until it has ended.
 */
export class CallState {
  #mailbox: Mailbox | undefined;
  #gate: Gate | undefined;

  get gate(): Gate | undefined {
    return this.#gate;
  }

  begin(mailbox: Mailbox): void {
    this.#mailbox = mailbox;
  }

  sent(gate: Gate): void {
    this.#gate = gate;
  }

  /** Called when the CALL or DO has ended. Returns the proxy's remaining statements, to be sent in the usual way. */
  returned(): readonly Injected[] {
    const remaining = this.#gate?.end() ?? [];
    this.#gate = undefined;
    return remaining;
  }

  /** Closes the mailbox. Idempotent. */
  end(): void {
    this.#mailbox?.close();
    this.#mailbox = undefined;
  }
}

/** Parses a row value into its fields ("Composite Type Input and Output Syntax" in PostgreSQL's manual). */
function readRecord(record: string): (string | null)[] {
  return [...record.matchAll(/[(,]((?:"[^"]*")+|[^,)]*)/gy)].map(([, field]) => {
    if (field === '') return null;
    return field.startsWith('"') ? field.slice(1, -1).replaceAll(/(["\\])\1/g, '$1') : field;
  });
}
