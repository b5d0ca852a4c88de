import { ORDINAL_STEP } from '../../../catalog/ddl-message.ts';
import { LAST_EFFECTS } from '../../../catalog/sql/fragments.ts';
import type { ServerConnection } from '../../../postgres/connection.ts';
import { EFFECTS_PREFIX } from '../../../postgres/message-prefixes.ts';
import { PgError } from '../../../runtime/errors.ts';
import { Message, readLogicalMessage } from '../../pgoutput/messages.ts';

/** For example `['drop', 'table', 'public.t']`. */
type Effect = readonly [action: string, type: string, identity: string];

/** What a schema statement has done on one server (catalog/sql/ddl/effects.sql). This is a stored format. */
interface Effects {
  /** The major version of PostgreSQL. */
  readonly version: number;
  /** Identifies a top-level statement. The effects of a statement inside a function follow it directly. */
  readonly ordinal?: number;
  /** True if PostgreSQL has counted no write to any catalog. */
  readonly wroteNothing?: boolean;
  /** The effects that event triggers have reported. Absent if none has fired. */
  readonly reported?: readonly Effect[];
  /** The effects on privileges, owners and roles. Absent if they were not determined. */
  readonly unreported?: readonly Effect[];
}

const FINISH = `SELECT encode(multimaster.to_utf8(multimaster.finish_effects(${LAST_EFFECTS})::text), 'hex')`;

/** NOT NULL is a constraint only in newer versions, and PostgreSQL 16 has changed the options of memberships. */
const DEPENDS_ON_VERSION = / (constraint|option)$/;

/** REINDEX reports the indexes of TOAST tables, whose names differ between nodes. */
const NAMED_AFTER_OID = /^pg_toast\./;

const read = (content: Buffer): Effects => JSON.parse(content.toString()) as Effects;

/** Whether a record states that the statement with this ordinal did nothing on its origin. */
export function showsNoEffect(record: Buffer, ordinal: number): boolean {
  if (record[0] !== Message.message) return false;
  const { prefix, content } = readLogicalMessage(record);
  if (prefix !== EFFECTS_PREFIX) return false;
  const effects = read(content);
  return effects.ordinal === ordinal && effects.wroteNothing === true;
}

/** Compares the effects of one transaction's replayed statements with the origin's. An older proxy sends none. */
export class StatementEffects {
  readonly #connection: ServerConnection;
  readonly #isDecided: boolean;
  #last: Effects | undefined;
  #topLevel: Effects | undefined;

  constructor(connection: ServerConnection, isDecided: boolean) {
    this.#connection = connection;
    this.#isDecided = isDecided;
  }

  /** Reads the effects of the statement that was just replayed. The pipeline must be idle. */
  async collect(ordinal: number): Promise<void> {
    const [[hex]] = await this.#connection.query(FINISH);
    this.#last = hex === null ? undefined : { ...read(Buffer.from(hex, 'hex')), ordinal };
    if (ordinal % ORDINAL_STEP === 0) this.#topLevel = this.#last;
  }

  /** Throws if the origin's message differs from what its statement has done here. */
  compare(message: Buffer): void {
    const origin = read(message);
    const here = origin.ordinal === undefined ? this.#last : this.#topLevel;
    if (here === undefined || (origin.ordinal ?? here.ordinal) !== here.ordinal) return;
    const isCompared = ([, type, identity]: Effect): boolean =>
      !NAMED_AFTER_OID.test(identity) && (origin.version === here.version || !DEPENDS_ON_VERSION.test(type));
    for (const part of ['reported', 'unreported'] as const) {
      const [expected, found] = [origin[part]?.filter(isCompared), here[part]?.filter(isCompared)];
      if (expected !== undefined && found !== undefined) this.#requireSame(expected, found);
    }
  }

  /**
   * A decided transaction is replayed at its place in the log, which can be later than the members' replays. A schema
   * or a type may have been renamed in between, and an object that the statement dropped may be gone already. Neither
   * changes the result.
   */
  #requireSame(expected: readonly Effect[], found: readonly Effect[]): void {
    const key = this.#isDecided ? withoutQualifiers : normalized;
    const extra = subtract(found, expected, key);
    const missing = subtract(expected, found, key).filter(([action]) => !this.#isDecided || action !== 'drop');
    if (extra.length + missing.length === 0) return;
    const detail = [...describe('The replay would also', extra), ...describe('The replay would not', missing)].join(
      ' ',
    );
    if (this.#isDecided)
      throw new PgError('XX001', `could not replay a schema change with the effects that it had on its origin`, {
        detail,
        hint: 'Run "pgmm reclone" on this node.',
      });
    throw new PgError('40001', 'could not serialize access: a schema statement has other effects on another node', {
      detail,
      hint: 'Retry the transaction. If it fails again, "pgmm verify" shows whether the nodes differ.',
    });
  }
}

/** Whether a name needs quotes, and a built-in type its schema, depends on the keywords of the server's version. */
const normalized = (effect: Effect): string => effect.join(' ').replaceAll(/"([a-z_]+)"|\bpg_catalog\./g, '$1');

/** Removes the schemas, and the types of arguments. */
const withoutQualifiers = (effect: Effect): string =>
  normalized(effect).replaceAll(/\(.*\)$|(?:(?:"[^"]*")+|\w+)\.?/gs, (part) => (/[.)]$/.test(part) ? '' : part));

/** Returns the difference of two multisets. */
function subtract(from: readonly Effect[], others: readonly Effect[], key: (effect: Effect) => string): Effect[] {
  const counts = new Map<string, number>();
  for (const name of others.map(key)) counts.set(name, (counts.get(name) ?? 0) + 1);
  return from.filter((effect) => {
    const left = counts.get(key(effect)) ?? 0;
    counts.set(key(effect), left - 1);
    return left <= 0;
  });
}

const MAX_LISTED = 5;

function describe(lead: string, effects: readonly Effect[]): string[] {
  if (effects.length === 0) return [];
  const listed = effects.slice(0, MAX_LISTED).map((effect) => effect.join(' '));
  const more = effects.length > MAX_LISTED ? `, and ${effects.length - MAX_LISTED} more` : '';
  return [`${lead} ${listed.join(', ')}${more}.`];
}
