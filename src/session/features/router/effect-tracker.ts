import { analyze } from '../../../sql/analyses.ts';
import { LARGE_OBJECT_OIDS } from '../../../sql/names.ts';
import { addSetting, Effect, HIDDEN_STATE, UNKNOWN_CODE } from '../../../sql/session-effects.ts';
import { withEffects, writeKey, type SchemaEffects, type TextEffects } from '../../../sql/session-effects.ts';
import { Frontend } from '../../../wire/codes.ts';
import { readBind, readParameters, readParse, readStatementName } from '../../../wire/frontend-fields.ts';
import type { Piece } from '../../../wire/message-splitter.ts';
import type { Assumptions } from '../../../wire/router-messages.ts';
import type { BaseContext } from '../../context.ts';

/** The OIDs of the other large object functions that drivers call with FunctionCall, such as lo_open(). */
const LARGE_OBJECT_READS: ReadonlySet<number> = new Set([952, 953, 954, 956, 958, 3170, 3171, 3458, 3459]);
const MAX_SETTINGS = 1000;
/** The most names that a provisional state lists. */
const MAX_ASSUMED = 2000;
/** The bytes of text that each list of statements may have. A statement also counts as OVERHEAD. */
const [MAX_BYTES, OVERHEAD] = [8 * 1024 * 1024, 1024];

interface Analyzed {
  /** Assumes unknown code until the analysis of a long text has succeeded. */
  text: TextEffects;
  readonly size: number;
  /** The statement that the name meant before. It remains if the Parse fails. */
  readonly older?: Analyzed | undefined;
}

/** Predicts the effects of a client's messages on its session, from their texts and the schema. */
export class EffectTracker {
  readonly #context: BaseContext;
  readonly #settings = new Set<string>();
  readonly #parsed = new Map<string, Analyzed>();
  #parsedBytes = 0;
  /** The recent statements, with their effects under `#schema` or a later version. */
  readonly #recent = new Map<TextEffects, number>();
  /** From MAX_BYTES on, `#recent` is incomplete. */
  #recentBytes = 0;
  /** The recent results of `#confirmed`. */
  readonly #definitions = new Map<string, Analyzed>();
  #schema: SchemaEffects | undefined;
  /** The effects of all texts that may have prepared a statement. An unknown statement may have any of them. */
  #preparedEffects = 0;
  #unknownCode: string | undefined;
  /** The number of long texts that another thread is analyzing. */
  #unfinished = 0;
  /** The Query that waits for those. */
  #query: Analyzed | undefined;

  constructor(context: BaseContext) {
    this.#context = context;
  }

  /** The custom settings that the session may have. */
  get settings(): string[] {
    return [...this.#settings, ...(this.#context.classifier.sessionEffects?.settings ?? [])];
  }

  /** Names the first function with unknown effects that the session may have run. */
  get unknownCode(): string | undefined {
    return this.#unknownCode;
  }

  get knowsSchema(): boolean {
    const { classifier } = this.#context;
    return !classifier.isIncomplete && classifier.sessionEffects !== undefined;
  }

  /** Whether a recent statement may have run code that the schema model does not have yet. */
  get isUncertain(): boolean {
    return this.#recentBytes > 0 && !this.knowsSchema;
  }

  /** What the predictions for the recent statements rely on, unless that is too much. Call `recheck` first. */
  get assumptions(): Assumptions | undefined {
    const schema = this.#context.classifier.sessionEffects;
    if (schema === undefined || this.#recentBytes >= MAX_BYTES) return undefined;
    const keys = new Set([...this.#recent.keys()].flatMap(keysOf));
    if (keys.size > MAX_ASSUMED) return undefined;
    const effects = [...keys].map((key) => [key, schema.byName.get(key) ?? 0] as const);
    return { effects, settings: schema.settings };
  }

  /** Whether another node's assumptions hold for the schema here. */
  confirms({ effects, settings }: Assumptions): boolean {
    const schema = this.#context.classifier.sessionEffects;
    if (schema === undefined) return false;
    const known = new Set(settings);
    const hasNewSettings = schema.settings.some((name) => !known.has(name));
    return effects.every(([key, assumed]) => {
      const found = schema.byName.get(key) ?? 0;
      return (found & ~assumed) === 0 && !(hasNewSettings && (found & Effect.state) !== 0);
    });
  }

  /** Returns the effects of the recent statements if the schema has changed since their arrival, and otherwise 0. */
  recheck(): number {
    const schema = this.#context.classifier.sessionEffects;
    if (schema === this.#schema || schema === undefined || this.#recentBytes === 0) return 0;
    this.#schema = schema;
    let effects =
      this.#recentBytes >= MAX_BYTES ? this.#effectsOf(schema, { words: [...schema.byName.keys()], writes: true }) : 0;
    for (const [text, before] of this.#recent) {
      const now = this.#effectsOf(schema, text);
      this.#recent.set(text, before | now);
      effects |= now;
    }
    return effects;
  }

  /** Called after `recheck` when all statements have ended, unless `isUncertain`. */
  forgetRecent(): void {
    if (this.#recentBytes > 0) this.#recent.clear();
    if (this.#definitions.size > 0) this.#definitions.clear();
    this.#recentBytes = 0;
  }

  /**
   * Returns the effects of a message, given its first piece. Returns undefined while a long text is being analyzed. The
   * session is then woken, and must pass the same piece again.
   */
  examine({ type, bytes, isLast }: Piece): number | undefined {
    switch (type) {
      case Frontend.query: {
        if (!isLast) return HIDDEN_STATE;
        const query = this.#query ?? this.#analyze(bytes.subarray(5, -1));
        this.#query = this.#isAnalyzed(query) ? undefined : query;
        return this.#query === undefined ? this.#run(query) : undefined;
      }
      case Frontend.parse:
        return isLast ? this.#parse(bytes) : HIDDEN_STATE;
      case Frontend.bind: {
        const name = readBind(bytes, 0, bytes.length)?.statement ?? '';
        const statement = this.#parsed.get(name) ?? this.#confirmed(name);
        return this.#isAnalyzed(statement) ? this.#run(statement, bytes) : undefined;
      }
      case Frontend.close: {
        const name = readStatementName(bytes, 0, bytes.length);
        if (name !== undefined) this.#forget(name);
        return 0;
      }
      case Frontend.functionCall: {
        const oid = bytes.length < 9 ? 0 : bytes.readUInt32BE(5);
        return LARGE_OBJECT_OIDS.has(oid) || LARGE_OBJECT_READS.has(oid) ? 0 : UNKNOWN_CODE;
      }
      default:
        return 0;
    }
  }

  #analyze(text: Buffer, older?: Analyzed): Analyzed {
    const size = text.length + OVERHEAD + (older?.size ?? 0);
    const { link, hooks, wake } = this.#context;
    const found = analyze('sessionEffects', [text, { encoding: link.encoding, standardStrings: link.standardStrings }]);
    if (!(found instanceof Promise)) return { text: found, size, older };
    const analyzed: Analyzed = { text: withEffects(UNKNOWN_CODE), size, older };
    this.#unfinished++;
    void found
      .then((effects) => (analyzed.text = effects))
      .catch((err: unknown) => hooks.log.warn({ err, bytes: text.length }, 'could not analyze a query for the router'))
      .finally(() => {
        this.#unfinished--;
        wake();
      });
    return analyzed;
  }

  /** Begins to analyze the prepared statements that a statement executes, and returns whether all texts are done. */
  #isAnalyzed(statement: Analyzed | undefined): boolean {
    for (let one = statement; one !== undefined; one = one.older)
      for (const name of one.text.executes) this.#confirmed(name);
    return this.#unfinished === 0;
  }

  #parse(message: Buffer): number {
    const fields = readParse(message, 0, message.length);
    if (fields === undefined) return 0;
    const { name, textStart, textEnd } = fields;
    const older = name === '' ? undefined : this.#confirmed(name);
    const statement = this.#analyze(message.subarray(textStart, textEnd), older);
    this.#forget(name);
    this.#parsed.set(name, statement);
    this.#parsedBytes += name.length + statement.size;
    while (this.#parsedBytes > MAX_BYTES) this.#forget(this.#parsed.keys().next().value!);
    return 0;
  }

  #forget(name: string): void {
    const size = this.#parsed.get(name)?.size ?? 0;
    if (this.#parsed.delete(name)) this.#parsedBytes -= name.length + size;
  }

  /** Returns the statement that the server is known to have under a name. */
  #confirmed(name: string): Analyzed | undefined {
    const key = name.slice(0, 63);
    if (!this.#definitions.has(key)) {
      const text = this.#context.backend.statements.definitionOf(key)?.replace(/^prepare\b/i, 'select');
      if (text !== undefined) this.#definitions.set(key, this.#analyze(Buffer.from(text, 'latin1')));
    }
    return this.#definitions.get(key);
  }

  /** Returns the effects of a statement, which may be unknown. `bind` has its parameters. */
  #run(statement: Analyzed | undefined, bind?: Buffer, isNested = false): number {
    if (statement === undefined) return Effect.state | (this.#preparedEffects & (Effect.lock | Effect.external));
    const { text, size, older } = statement;
    let effects = this.#recent.get(text);
    if (effects === undefined) {
      const schema = this.#context.classifier.sessionEffects;
      if (this.#recentBytes === 0) this.#schema = schema;
      effects = this.#record(text) | (schema === undefined ? 0 : this.#effectsOf(schema, text));
      for (const name of text.executes)
        effects |= isNested ? UNKNOWN_CODE : this.#run(this.#confirmed(name), undefined, true);
      if ((this.#recentBytes % MAX_BYTES) + size >= MAX_BYTES) this.#recent.clear();
      this.#recentBytes += size;
      this.#recent.set(text, effects);
      if ((effects & Effect.lasting) !== 0) this.#preparedEffects |= effects;
      if ((text.effects & Effect.lasting) !== 0 && !isNested) this.#definitions.clear();
    }
    if (text.parameters.length > 0) effects |= this.#record(boundSettings(text.parameters, bind));
    return older === undefined ? effects : effects | this.#run(older, bind);
  }

  #effectsOf({ byName, unknownCode }: SchemaEffects, text: Names): number {
    if (byName.size === 0) return 0;
    let effects = 0;
    for (const key of keysOf(text)) {
      effects |= byName.get(key) ?? 0;
      if ((effects & Effect.hidden) !== 0) this.#unknownCode ??= unknownCode.get(key);
    }
    return effects;
  }

  #record({ settings, effects }: TextEffects): number {
    const before = this.#settings.size;
    // Copy each name, which would otherwise retain the text of its statement.
    for (const name of settings)
      if (this.#settings.size < MAX_SETTINGS) this.#settings.add(Buffer.from(name).toString());
    if (this.#settings.size === before) return effects;
    // Even SET LOCAL defines a custom setting for the rest of the session.
    return effects | (this.#settings.size < MAX_SETTINGS ? Effect.state : HIDDEN_STATE);
  }
}

function boundSettings(numbers: readonly number[], bind: Buffer | undefined): TextEffects {
  const values = bind && readParameters(bind);
  const found = withEffects(values === undefined ? HIDDEN_STATE : 0);
  for (const number of numbers) addSetting(found, values?.at(number - 1)?.value?.toString('latin1') ?? '');
  return found;
}

type Names = Pick<TextEffects, 'words' | 'writes'>;

const keysOf = ({ words, writes }: Names): string[] => ['', ...words, ...(writes ? words.map(writeKey) : [])];
