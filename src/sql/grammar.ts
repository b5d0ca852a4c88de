import { readFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import type { ParseResult } from '@pgsql/types';
import make from 'libpg-query/wasm/libpg-query.js';
import type { PgQueryModule } from 'libpg-query/wasm/libpg-query.js';

/** How the bytes of a text are read: as UTF-8, or each by itself where client_encoding is another one. */
export type Charset = 'utf8' | 'latin1';

/** The parser could not tell what a text is: neither that it is right, nor that PostgreSQL's grammar refuses it. */
export class GrammarFailure extends Error {}

/** A fault of the text, such as a quote that does not end, which PostgreSQL's own lexer will find as well. */
export class LexicalError extends GrammarFailure {}

/** A word, a constant, a sign or a comment. Offsets count bytes. */
export interface RawToken {
  readonly text: string;
  readonly start: number;
  readonly end: number;
  readonly tokenName: string;
}

/**
 * Sources of PostgreSQL that find a fault in the text itself; what others complain about is the parser's own trouble.
 */
const OF_THE_TEXT = /gram\.y|scan\.l|parser_parser\.c|mb_mbutils\.c/;

/** Memory of an instance only grows: one that needed more than this for a text is given up. */
const MEMORY_KEPT = 160 << 20;

/** What a sound instance makes of this text. */
const KNOWN = Buffer.from('ROLLBACK');
const KNOWN_KIND = 'TRANS_STMT_ROLLBACK';

/**
 * PostgreSQL's grammar, as libpg-query has it in WebAssembly. A stack overflow, a trap or a lack of memory leave an
 * instance in a state in which it may take every later text for a syntax error. So one that has failed is never asked
 * again: a spare one takes its place.
 *
 * That takes the module's own functions, which change between its minor versions: package.json names one exactly.
 */
export class Grammar {
  #current: PgQueryModule | undefined;
  #spare: PgQueryModule | undefined;
  #loading: Promise<void> | undefined;
  #compiled: Promise<WebAssembly.Module> | undefined;

  /** Before the first text. */
  async load(): Promise<void> {
    this.#loading ??= this.#prepare();
    await this.#loading;
  }

  /** The tree of a text; undefined where the grammar refuses it. Throws GrammarFailure. */
  parse(text: Uint8Array, charset: Charset): ParseResult | undefined {
    const tree = this.#guarded((module) => readTree(module, text, charset));
    // It may have lost its mind without a word.
    if (tree === undefined) this.#check();
    return tree;
  }

  /** Whether it is one; the same without making anything of the tree. */
  accepts(text: Uint8Array): boolean {
    const accepted = this.#guarded((module) => withResult(module, text, () => true) ?? false);
    if (!accepted) this.#check();
    return accepted;
  }

  /** The words of a text that the grammar takes. */
  scan(text: Uint8Array, charset: Charset): RawToken[] {
    const answer = this.#guarded((module) => {
      const result = withText(module, text, (pointer) => module._wasm_scan(pointer));
      const read = readString(module, result, charset);
      module._wasm_free_string(result);
      return read;
    });
    try {
      // libpg-query leaves control characters in constants and comments as they are, which JSON does not allow.
      const escaped = answer.replaceAll(/\p{Cc}/gu, (character) => JSON.stringify(character).slice(1, -1));
      return (JSON.parse(escaped) as { tokens: RawToken[] }).tokens;
    } catch {
      // The answer is the lexer's complaint, such as a quote that does not end: no fault of the instance's.
      throw new LexicalError(`could not tokenize the text: ${answer.slice(0, 100)}`);
    }
  }

  #check(): void {
    const tree = this.#guarded((module) => readTree(module, KNOWN, 'latin1'));
    if (JSON.stringify(tree ?? {}).includes(KNOWN_KIND)) return;
    this.#replace();
    throw new GrammarFailure('the SQL parser rejects every text');
  }

  #guarded<Result>(use: (module: PgQueryModule) => Result): Result {
    const module = this.#current;
    if (module === undefined) throw new GrammarFailure('the SQL parser is being loaded');
    try {
      const result = use(module);
      if (module.HEAPU8.length > MEMORY_KEPT) this.#replace();
      return result;
    } catch (error) {
      this.#replace();
      throw new GrammarFailure(`the SQL parser failed: ${error instanceof Error ? error.message : String(error)}`);
    }
  }

  #replace(): void {
    this.#current = this.#spare;
    this.#spare = undefined;
    this.#loading = this.#prepare();
    // Told to whoever needs the parser before there is one again.
    this.#loading.catch(() => undefined);
  }

  async #prepare(): Promise<void> {
    this.#compiled ??= compile();
    const compiled = await this.#compiled;
    this.#current ??= await instance(compiled);
    this.#spare ??= await instance(compiled);
  }
}

async function compile(): Promise<WebAssembly.Module> {
  const file = createRequire(import.meta.url).resolve('libpg-query/wasm/libpg-query.wasm');
  return WebAssembly.compile(await readFile(file));
}

function instance(compiled: WebAssembly.Module): Promise<PgQueryModule> {
  return make({
    instantiateWasm: (imports, receive) => receive(new WebAssembly.Instance(compiled, imports)),
    // Whatever it says there it throws as well.
    printErr: () => undefined,
  });
}

function withText<Result>(module: PgQueryModule, text: Uint8Array, use: (pointer: number) => Result): Result {
  const pointer = module._malloc(text.length + 1);
  if (pointer === 0) throw new Error('out of memory');
  module.HEAPU8.set(text, pointer);
  module.HEAPU8[pointer + text.length] = 0;
  const result = use(pointer);
  module._free(pointer);
  return result;
}

/** Undefined where the grammar refuses the text; else what `use` makes of the tree, which is JSON. */
function withResult<Result>(
  module: PgQueryModule,
  text: Uint8Array,
  use: (tree: number) => Result,
): Result | undefined {
  const result = withText(module, text, (pointer) => module._wasm_parse_query_raw(pointer));
  if (result === 0) throw new Error('out of memory');
  // PgQueryParseResult: the tree, what was written to stderr, and a PgQueryError: message, function, file …
  const error = module.getValue(result + 8, 'i32');
  if (error !== 0) {
    const file = readString(module, module.getValue(error + 8, 'i32'), 'latin1');
    if (!OF_THE_TEXT.test(file)) throw new Error(readString(module, module.getValue(error, 'i32'), 'latin1'));
  }
  const used = error === 0 ? use(module.getValue(result, 'i32')) : undefined;
  module._wasm_free_parse_result(result);
  return used;
}

const readTree = (module: PgQueryModule, text: Uint8Array, charset: Charset): ParseResult | undefined =>
  withResult(module, text, (tree) => JSON.parse(readString(module, tree, charset)) as ParseResult);

function readString(module: PgQueryModule, pointer: number, charset: Charset): string {
  if (pointer === 0) throw new Error('no answer');
  const { buffer } = module.HEAPU8;
  const end = module.HEAPU8.indexOf(0, pointer);
  return Buffer.from(buffer, pointer, end - pointer).toString(charset);
}
