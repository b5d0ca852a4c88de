import { literal } from '../../runtime/sql-text.ts';
import { Backend } from '../../wire/codes.ts';
import type { Gid } from '../../runtime/ids.ts';
import { statement, type Style } from '../backend/injected.ts';
import type { DdlAnnouncer } from '../../ports/schema.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { InjectedSegment } from '../backend/segments.ts';
import type { ServerLink } from '../backend/server-link.ts';

/** Of a session's context. */
interface Asker {
  readonly link: ServerLink;
  readonly ddl: DdlAnnouncer;
  /** In a procedure that waits at a gate, only statements can be run. */
  readonly gate: object | undefined;
  transactionName(): Gid;
  inject(style: Style, sql: string): InjectedSegment;
}

const writer = new FrontendWriter();

/** Where the value of a FunctionCallResponse begins, behind its length. */
const RESULT = 9;

/**
 * The short question whether the open transaction wrote (catalog/sql/written.ts); its answer is one row of one column.
 * A session asks it as a statement once, and for the function's OID with it. From then on it is a FunctionCall, which
 * PostgreSQL neither parses nor plans.
 */
export class WrittenCall {
  #oid: number | undefined;

  /** `confinedTo`: the sequences of a transaction that is confined (sql/reach.ts). */
  ask(context: Asker, style: Style, confinedTo: readonly number[] | undefined): InjectedSegment {
    const gid = context.transactionName();
    const looksAfterSequences = String(context.ddl.sequences !== undefined);
    const sequences = confinedTo === undefined ? null : `{${confinedTo.join(',')}}`;
    const call = (): string =>
      `SELECT multimaster.probe(${literal(gid)}, ${looksAfterSequences}, ${sequences === null ? 'NULL' : literal(sequences)})`;
    if (context.gate !== undefined) return context.inject(style, call());
    if (this.#oid !== undefined)
      return context.link.add(
        new Called(),
        writer.functionCall(this.#oid, [gid, looksAfterSequences, sequences]).take(),
      );
    const sql = `${call()}, 'multimaster.probe'::pg_catalog.regproc::pg_catalog.oid`;
    return context.link.add(new Selected((oid) => (this.#oid = oid)), statement(style, sql));
  }
}

/** Takes the OID off the row. */
class Selected extends InjectedSegment {
  readonly #learn: (oid: number) => void;

  constructor(learn: (oid: number) => void) {
    super();
    this.#learn = learn;
  }

  override whole(type: number, message: Buffer): boolean {
    super.whole(type, message);
    if (type === Backend.dataRow) this.#learn(Number(this.rows[0].pop()));
    return false;
  }
}

class Called extends InjectedSegment {
  override wants(type: number): boolean {
    return type === Backend.functionCallResponse;
  }

  override whole(_type: number, message: Buffer): boolean {
    this.rows.push([message.readInt32BE(RESULT - 4) < 0 ? null : message.toString('latin1', RESULT)]);
    return false;
  }
}
