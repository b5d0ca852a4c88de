import { Backend, Frontend } from '../../wire/codes.ts';
import { readBind, readExecute, readParse, readStatementName } from '../../wire/frontend-fields.ts';
import { detached, type Piece } from '../../wire/message-splitter.ts';

/** A statement that the client has prepared with a Parse message. */
export interface Statement {
  readonly name: string;
  readonly parse: Buffer;
  /** The settings that determined how the server read the text. */
  readonly reading: string;
  /** The ParameterDescription, and the RowDescription or NoData, that the client has received. */
  parameters?: Buffer;
  columns?: Buffer;
}

/** A Parse, Close, Describe or DEALLOCATE that awaits its reply. `name` is that of its prepared statement, if any. */
export interface Step {
  readonly type: number;
  readonly name: string | undefined;
  readonly parse?: Buffer | undefined;
}

/** The bytes of a session's named statements, of which each also counts as OVERHEAD. */
const [MAX_BYTES, OVERHEAD] = [16 * 1024 * 1024, 512];

/** PostgreSQL compares only the first 63 bytes of a name. */
export const keyOf = (name: string): string => name.slice(0, 63);
const sizeOf = (statement: Statement | undefined): number => (statement ? statement.parse.length + OVERHEAD : 0);

/** The form in which drivers such as PDO close a statement. */
const DEALLOCATE = /^deallocate (?:prepare )?(?:"([\w$]+)"|(\w+));?$/i;
const MAX_DEALLOCATE = 128;

const keep = (name: string, bytes: Buffer): Buffer => (name === '' ? bytes : detached(bytes));

/** The prepared statements that the client knows to exist. */
export class Statements {
  /** True once a named statement was too large to keep. */
  isIncomplete = false;
  readonly #current = new Map<string, Statement>();
  /** The values of the changed names at the last call of `settle`. */
  readonly #before = new Map<string, Statement | undefined>();
  #bytes = 0;
  #lastBind: Buffer | undefined;

  /** Returns the step for the first piece of a client's message, if its reply matters here. */
  stepOf({ type, bytes, isLast }: Piece): Step | undefined {
    if (type === Frontend.bind) this.#lastBind = bytes;
    if (type === Frontend.query) return this.#deallocation(bytes);
    if (type === Frontend.parse) {
      const name = readParse(bytes, 0, bytes.length)?.name ?? readExecute(bytes, 0, bytes.length);
      return { type, name: keyOf(name), parse: isLast ? bytes : undefined };
    }
    if (type !== Frontend.close && type !== Frontend.describe) return undefined;
    const name = readStatementName(bytes, 0, bytes.length);
    if (name !== undefined || type === Frontend.close) return { type, name: name && keyOf(name) };
    const bind = this.#lastBind && readBind(this.#lastBind, 0, this.#lastBind.length);
    return { type, name: bind?.portal === readExecute(bytes, 1, bytes.length) ? keyOf(bind.statement) : undefined };
  }

  #deallocation(query: Buffer): Step | undefined {
    if ((query[5] | 0x20) !== 0x64 || query.length > MAX_DEALLOCATE) return undefined;
    const match = DEALLOCATE.exec(query.toString('latin1', 5, query.length - 1));
    const name = match?.at(1) ?? match?.at(2)?.toLowerCase();
    return name !== undefined && this.#current.has(name) ? { type: Frontend.query, name } : undefined;
  }

  /** Applies a reply that the client gets, and removes the step that it answers from `steps`. */
  answer(steps: Step[], reply: Buffer, reading: string): void {
    const [{ type, name, parse }] = steps;
    const statement = name === undefined ? undefined : this.#current.get(name);
    switch (reply[0]) {
      case Backend.parseComplete:
      case Backend.closeComplete:
        steps.shift();
        if (name === undefined) return;
        if (type === Frontend.parse && name !== '' && (parse === undefined || this.#bytes > MAX_BYTES))
          this.isIncomplete = true;
        else this.#set(name, parse && { name, reading, parse: keep(name, parse) });
        return;
      case Backend.commandComplete:
        if (type !== Frontend.query || !reply.includes('DEALLOCATE')) return;
        steps.shift();
        return this.#set(name!, undefined);
      case Backend.parameterDescription:
        if (statement !== undefined) statement.parameters ??= keep(statement.name, reply);
        return;
      case Backend.rowDescription:
      case Backend.noData:
        if (type !== Frontend.describe) return;
        steps.shift();
        if (statement !== undefined) statement.columns ??= keep(statement.name, reply);
        return;
      case Backend.error:
        if (type === Frontend.parse && name === '') this.#set('', undefined);
        steps.length = 0;
        return;
      default:
        return;
    }
  }

  /** Drops the named statements that the node does not report, as after DEALLOCATE. */
  keepOnly(names: readonly string[]): void {
    const reported = new Set(['', ...names]);
    for (const name of this.#current.keys()) if (!reported.has(name)) this.#set(name, undefined);
    this.settle();
  }

  /** Called when the requests so far will not run again. */
  settle(): void {
    if (this.#before.size > 0) this.#before.clear();
  }

  /** The statements as of the last call of `settle`. */
  get settled(): Statement[] {
    return [...new Map([...this.#current, ...this.#before]).values()].filter((one) => one !== undefined);
  }

  #set(name: string, statement: Statement | undefined): void {
    const old = this.#current.get(name);
    if (!this.#before.has(name)) this.#before.set(name, old);
    this.#bytes += sizeOf(statement) - sizeOf(old);
    if (statement === undefined) this.#current.delete(name);
    else this.#current.set(name, statement);
  }
}
