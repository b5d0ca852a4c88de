import { literal } from '../../runtime/sql-text.ts';
import { Backend } from '../../wire/codes.ts';
import { statement, type Style } from '../backend/injected.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { InjectedSegment } from '../backend/segments.ts';
import type { Context } from '../context.ts';

const writer = new FrontendWriter();

/** Where the value of a FunctionCallResponse begins, behind its length. */
const RESULT = 9;

/**
 * The short question whether the open transaction wrote (catalog/sql/written.ts); its answer is one row of one column.
 * A session asks it as a statement once, and for the function's OID with it. From then on it is a FunctionCall, which
 * PostgreSQL neither parses nor plans.
 */
export function askShort(context: Context, style: Style, confinedTo: readonly number[] | undefined): InjectedSegment {
  const gid = context.transactionName();
  const looksAfterSequences = String(context.ddl.sequences !== undefined);
  const sequences = confinedTo === undefined ? null : `{${confinedTo.join(',')}}`;
  const call = (): string =>
    `SELECT multimaster.probe(${literal(gid)}, ${looksAfterSequences}, ${sequences === null ? 'NULL' : literal(sequences)})`;
  if (context.gate !== undefined) return context.inject(style, call());
  if (context.backend.probeOid !== undefined)
    return context.link.add(
      new Called(),
      writer.functionCall(context.backend.probeOid, [gid, looksAfterSequences, sequences]).take(),
    );
  const sql = `${call()}, 'multimaster.probe'::pg_catalog.regproc::pg_catalog.oid`;
  return context.link.add(new Selected((oid) => (context.backend.probeOid = oid)), statement(style, sql));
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
