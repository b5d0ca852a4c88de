import { readFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import type { ParseResult } from '@pgsql/types';
import make from 'libpg-query/wasm/libpg-query.js';
import type { PgQueryModule } from 'libpg-query/wasm/libpg-query.js';
import { Words } from './words.ts';

/** How a text is decoded: as UTF-8, or as one character per byte for every other client_encoding. */
export type Charset = 'utf8' | 'latin1';

/** The parser itself failed, so the text is not known to be either valid or invalid. */
export class GrammarFailure extends Error {}

/** An error in the text, such as an unterminated string, that the server's lexer will also report. */
export class LexicalError extends GrammarFailure {}

/** A word, constant, operator, punctuation mark or comment. Offsets are in bytes. */
export interface RawToken {
  readonly text: string;
  readonly start: number;
  readonly end: number;
  readonly tokenName: string;
}

/**
 * The PostgreSQL source files whose errors mean that the SQL text is invalid. An error raised in any other file means
 * that the parser itself has failed.
 */
const SYNTAX_ERROR_SOURCES = /gram\.y|scan\.l|parser_parser\.c|mb_mbutils\.c/;

/** WASM memory never shrinks, so an instance that has grown beyond this many bytes is replaced. */
const MAX_INSTANCE_MEMORY = 160 << 20;

/** A test statement, and the value that a healthy instance puts in its parse tree. */
const SELF_TEST_SQL = Buffer.from('ROLLBACK');
const SELF_TEST_KIND = 'TRANS_STMT_ROLLBACK';

/**
 * PostgreSQL's parser, compiled to WebAssembly by libpg-query. After a stack overflow, a trap or a failed allocation,
 * an instance may report every later text as a syntax error. A failed instance is therefore replaced by a spare.
 *
 * Replacing instances needs internal functions of libpg-query that change between minor versions, so package.json pins
 * the exact version.
 */
export class Grammar {
  #current: PgQueryModule | undefined;
  #spare: PgQueryModule | undefined;
  #loading: Promise<void> | undefined;
  #compiled: Promise<WebAssembly.Module> | undefined;

  /** Loads the parser. Must complete before any other method is called. */
  async load(): Promise<void> {
    this.#loading ??= this.#prepare();
    await this.#loading;
  }

  /** Returns the parse tree, or undefined for a syntax error. Throws GrammarFailure. */
  parse(text: Uint8Array, charset: Charset): ParseResult | undefined {
    const tree = this.#guarded((module) => readTree(module, text, charset));
    // A corrupted WASM instance reports false syntax errors, so test the instance before trusting this one.
    if (tree === undefined) this.#check();
    return tree;
  }

  /** Whether a text is syntactically valid. Cheaper than `parse`, because the tree is not decoded. */
  accepts(text: Uint8Array): boolean {
    const accepted = this.#guarded((module) => withResult(module, text, () => true) ?? false);
    if (!accepted) this.#check();
    return accepted;
  }

  /** Returns the tokens of a text, including comments. Throws LexicalError if the text cannot be tokenized. */
  scan(text: Uint8Array, charset: Charset): RawToken[] {
    const answer = this.#guarded((module) => readTokens(module, text, charset));
    // After an error in the text, the instance is still healthy.
    if (typeof answer === 'string') throw new LexicalError(`could not tokenize the text: ${answer.slice(0, 100)}`);
    return answer;
  }

  #check(): void {
    const tree = this.#guarded((module) => readTree(module, SELF_TEST_SQL, 'latin1'));
    if (JSON.stringify(tree ?? {}).includes(SELF_TEST_KIND)) return;
    this.#replace();
    throw new GrammarFailure('the SQL parser rejects every text');
  }

  #guarded<Result>(use: (module: PgQueryModule) => Result): Result {
    const module = this.#current;
    if (module === undefined) throw new GrammarFailure('the SQL parser is being loaded');
    try {
      const result = use(module);
      if (module.HEAPU8.length > MAX_INSTANCE_MEMORY) this.#replace();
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
    // Avoid an unhandled rejection. A failure still surfaces: `load` rejects, and parsing throws without an instance.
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
    // Discard the module's error output. Nothing is lost, because each of those errors is also thrown.
    printErr: () => undefined,
  });
}

/** Overwrites the contents of block comments. PostgreSQL's lexer takes quadratic time for those that are nested. */
function blankComments(text: Buffer): void {
  if (!text.includes('/*')) return;
  const words = new Words(text, 0, text.length);
  words.onComment = (start, end) => text.fill(' ', start + 2, end - 2);
  while (words.next());
}

function withText<Result>(module: PgQueryModule, text: Uint8Array, use: (pointer: number) => Result): Result {
  const pointer = module._malloc(text.length + 1);
  if (pointer === 0) throw new Error('out of memory');
  module.HEAPU8.set(text, pointer);
  module.HEAPU8[pointer + text.length] = 0;
  blankComments(Buffer.from(module.HEAPU8.buffer, pointer, text.length));
  const result = use(pointer);
  module._free(pointer);
  return result;
}

/** Parses a text and calls `use` with a pointer to the tree as JSON. Returns undefined for a syntax error. */
function withResult<Result>(
  module: PgQueryModule,
  text: Uint8Array,
  use: (tree: number) => Result,
): Result | undefined {
  const result = withText(module, text, (pointer) => module._wasm_parse_query_raw(pointer));
  if (result === 0) throw new Error('out of memory');
  // The C struct PgQueryParseResult has three 4-byte pointers: tree, stderr and error. The error struct begins with
  // three more: message, function name and file name.
  const error = module.getValue(result + 8, 'i32');
  if (error !== 0) {
    const file = readString(module, module.getValue(error + 8, 'i32'), 'latin1');
    if (!SYNTAX_ERROR_SOURCES.test(file)) throw new Error(readString(module, module.getValue(error, 'i32'), 'latin1'));
  }
  const used = error === 0 ? use(module.getValue(result, 'i32')) : undefined;
  module._wasm_free_parse_result(result);
  return used;
}

const readTree = (module: PgQueryModule, text: Uint8Array, charset: Charset): ParseResult | undefined =>
  withResult(module, text, (tree) => JSON.parse(readString(module, tree, charset)) as ParseResult);

/** Returns the tokens of a text, or the lexer's error message. */
function readTokens(module: PgQueryModule, text: Uint8Array, charset: Charset): RawToken[] | string {
  const result = withText(module, text, (pointer) => module._wasm_scan(pointer));
  if (result === 0) throw new Error('out of memory');
  // The C struct WasmDetailedResult has 4-byte fields: at 0 whether there is an error, at 4 its message, at 12 its file
  // name, and at 28 the JSON.
  const field = (offset: number): string => readString(module, module.getValue(result + offset, 'i32'), charset);
  const hasFailed = module.getValue(result, 'i32') !== 0;
  if (hasFailed && !SYNTAX_ERROR_SOURCES.test(field(12))) throw new Error(field(4));
  const answer = hasFailed ? field(4) : (JSON.parse(field(28)) as { tokens: RawToken[] }).tokens;
  module._wasm_free_detailed_result(result);
  return answer;
}

function readString(module: PgQueryModule, pointer: number, charset: Charset): string {
  if (pointer === 0) throw new Error('could not read the result: null pointer');
  const { buffer } = module.HEAPU8;
  const end = module.HEAPU8.indexOf(0, pointer);
  return Buffer.from(buffer, pointer, end - pointer).toString(charset);
}
