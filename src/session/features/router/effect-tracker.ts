import { LARGE_OBJECT_OIDS } from '../../../sql/names.ts';
import { readable } from '../../../sql/reading.ts';
import { addSetting, Effect, findEffects, HIDDEN_STATE, UNKNOWN_CODE } from '../../../sql/session-effects.ts';
import { withEffects, writeKey, type SchemaEffects, type TextEffects } from '../../../sql/session-effects.ts';
import { Frontend } from '../../../wire/codes.ts';
import { readBind, readParameters, readParse, readStatementName } from '../../../wire/frontend-fields.ts';
import type { Piece } from '../../../wire/message-splitter.ts';
import type { Context } from '../../context.ts';

/** The OIDs of the other large object functions that drivers call with FunctionCall, such as lo_open(). */
const LARGE_OBJECT_READS: ReadonlySet<number> = new Set([952, 953, 954, 956, 958, 3170, 3171, 3458, 3459]);
const [MAX_SETTINGS, MAX_STATEMENTS, MAX_WORDS] = [1000, 2000, 10_000];

/** Predicts the effects of a client's messages on its session, from their texts and the schema. */
export class EffectTracker {
  readonly #context: Context;
  readonly #settings = new Set<string>();
  /** The statements that each name may mean. If a Parse reuses a name and fails, the older statement remains. */
  readonly #statements = new Map<string, readonly TextEffects[]>();
  /** The words of the recent statements, which were looked up in `#schema` or a later version. */
  #words: string[] = [];
  #schema: SchemaEffects | undefined;
  #hasTooManyWords = false;

  constructor(context: Context) {
    this.#context = context;
  }

  /** The custom settings that the session may have. */
  get settings(): string[] {
    return [...this.#settings, ...(this.#context.classifier.sessionEffects?.settings ?? [])];
  }

  /** Whether a recent statement may have run code that the schema model does not have yet. */
  get isUncertain(): boolean {
    const { classifier } = this.#context;
    return this.#words.length > 0 && (classifier.isIncomplete || classifier.sessionEffects === undefined);
  }

  /** Returns the effects of the recent statements if the schema has changed since their arrival, and otherwise 0. */
  recheck(): number {
    const schema = this.#context.classifier.sessionEffects;
    if (schema === this.#schema || schema === undefined || this.#words.length === 0) return 0;
    this.#schema = schema;
    return effectsOfNames(schema, this.#hasTooManyWords ? [...schema.byName.keys()] : this.#words, true);
  }

  /** Called after `recheck` when all statements have ended, unless `isUncertain`. */
  forgetRecent(): void {
    this.#words.length = 0;
    this.#hasTooManyWords = false;
  }

  /** Returns the effects of a message, given its first piece. */
  examine({ type, bytes, isLast }: Piece): number {
    switch (type) {
      case Frontend.query:
        return isLast ? this.#run(this.#analyze(bytes.subarray(5, -1))) : HIDDEN_STATE;
      case Frontend.parse:
        return isLast ? this.#parse(bytes) : HIDDEN_STATE;
      case Frontend.bind:
        return this.#execute(readBind(bytes, 0, bytes.length)?.statement ?? '', bytes);
      case Frontend.close: {
        const name = readStatementName(bytes, 0, bytes.length);
        if (name !== undefined) this.#statements.delete(name);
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

  #analyze(text: Buffer): TextEffects {
    return findEffects(readable(text, this.#context.link));
  }

  #parse(message: Buffer): number {
    const fields = readParse(message, 0, message.length);
    if (fields === undefined) return 0;
    const { name, textStart, textEnd } = fields;
    const older = name !== '' && this.#statements.has(name) ? this.#confirmed(name) : [];
    if (this.#statements.size >= MAX_STATEMENTS) this.#statements.delete(this.#statements.keys().next().value!);
    this.#statements.set(name, [...older, this.#analyze(message.subarray(textStart, textEnd))]);
    return 0;
  }

  #confirmed(name: string): TextEffects[] {
    const text = this.#context.backend.statements.definitionOf(name)?.replace(/^prepare\b/i, 'select');
    return text === undefined ? [] : [this.#analyze(Buffer.from(text, 'latin1'))];
  }

  /** Returns the effects of a prepared statement, which a Bind message or the command EXECUTE runs. */
  #execute(name: string, bind?: Buffer): number {
    const texts = (bind && this.#statements.get(name)) ?? this.#confirmed(name);
    let effects = texts.length === 0 ? Effect.state : 0;
    for (const text of texts) effects |= this.#run(bind === undefined ? { ...text, executes: [] } : text, bind);
    return effects;
  }

  #run(text: TextEffects, bind?: Buffer): number {
    const schema = this.#context.classifier.sessionEffects;
    if (this.#words.length === 0) this.#schema = schema;
    for (const word of text.words) this.#words.push(word);
    if (this.#words.length > 2 * MAX_WORDS) {
      this.#words = [...new Set(this.#words)].slice(0, MAX_WORDS);
      this.#hasTooManyWords ||= this.#words.length === MAX_WORDS;
    }
    let effects = this.#record(text) | (schema === undefined ? 0 : effectsOfNames(schema, text.words, text.writes));
    if (text.parameters.length > 0) effects |= this.#record(boundSettings(text.parameters, bind));
    for (const name of text.executes) effects |= this.#execute(name);
    return effects;
  }

  #record({ settings, effects }: TextEffects): number {
    const before = this.#settings.size;
    for (const name of settings) if (this.#settings.size < MAX_SETTINGS) this.#settings.add(name);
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

function effectsOfNames({ byName }: SchemaEffects, words: readonly string[], writes: boolean): number {
  if (byName.size === 0) return 0;
  let effects = byName.get('') ?? 0;
  for (const word of words) effects |= (byName.get(word) ?? 0) | (writes ? (byName.get(writeKey(word)) ?? 0) : 0);
  return effects;
}
