/**
 * The internal factory of libpg-query for WASM instances. The public API has one instance, which cannot be replaced.
 */
declare module 'libpg-query/wasm/libpg-query.js' {
  export interface PgQueryModule {
    HEAPU8: Uint8Array;
    getValue(pointer: number, type: 'i32'): number;
    _malloc(size: number): number;
    _free(pointer: number): void;
    _wasm_parse_query_raw(text: number): number;
    _wasm_free_parse_result(result: number): void;
    _wasm_scan(text: number): number;
    _wasm_free_detailed_result(result: number): void;
  }

  export interface ModuleOptions {
    instantiateWasm?: (imports: WebAssembly.Imports, receive: (instance: WebAssembly.Instance) => void) => void;
    printErr?: (text: string) => void;
  }

  const make: (options: ModuleOptions) => Promise<PgQueryModule>;
  export default make;
}

/** The type definitions of Node.js do not declare WebAssembly. */
declare namespace WebAssembly {
  type Imports = Readonly<Record<string, Readonly<Record<string, unknown>>>>;
  type Module = Readonly<Record<string, never>>;
  class Instance {
    constructor(module: Module, imports: Imports);
    readonly exports: Readonly<Record<string, unknown>>;
  }
  function compile(bytes: Uint8Array): Promise<Module>;
}
