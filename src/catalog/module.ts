// The format of the files in `sql/`. A file begins with a comment. Marker lines divide the rest into sections:
//
//   -- @install, -- @grants, -- @uninstall   the parts of a CatalogModule
//   -- @migrate                              a further part, only in upgrade/postgres/
//   -- @define name, -- @define name(a, b)   a fragment: text that any file can insert
//   -- @export name, -- @export name(a, b)   a fragment that TypeScript can use too
//
// Comment lines directly below a marker describe the section, and are not part of its text.
//
// A placeholder, {{name}} or {{name(x, y)}}, is replaced by a parameter of the enclosing fragment, a fragment, or a
// value of `sql/values.ts`. Replacement is textual, also inside quotes, and adds neither quotes nor parentheses. An
// argument can have a comma only inside parentheses or single quotes. An unknown or unused name is an error.

/**
 * The SQL that one file contributes to a database. Each part runs as a superuser, with `search_path` set to
 * `pg_catalog` and `session_replication_role` to `replica`.
 */
export interface CatalogModule {
  /** Drops or alters what an earlier release has installed. This SQL runs before the `install` part of all modules. */
  readonly migrate?: string;
  /** Creates the objects. An upgrade runs this SQL again, so it must work if another version's objects exist. */
  readonly install?: string;
  /**
   * Grants ordinary roles access to objects of this module, one object per line. This SQL runs after the `install` part
   * of all modules. Other objects are inaccessible. Each grant needs a reason in
   * test/postgres/security/open-objects.ts.
   */
  readonly grants?: string;
  /**
   * Reverts what the module has changed outside schema `multimaster`, before that schema is dropped. It also runs in a
   * database where the module was never installed.
   */
  readonly uninstall?: string;
}

export type Values = Readonly<Record<string, string | number | ((...args: string[]) => string)>>;

interface Section {
  readonly file: string;
  readonly kind: 'part' | 'define' | 'export';
  readonly name: string;
  readonly parameters: readonly string[];
  readonly text: string;
}

const PART = /^-- @(migrate|install|grants|uninstall)$/;
const FRAGMENT = /^-- @(define|export) (\w+)(?:\((\w+(?:, \w+)*)\))?$/;

const invalid = (file: string, problem: string): Error => new Error(`invalid SQL file "${file}": ${problem}`);

/** The modules and fragments of a set of files. The constructor validates all of them. */
export class SqlLibrary {
  /** The modules by file name, in the order in which the files were given. */
  readonly modules: Readonly<Record<string, CatalogModule>>;
  readonly #fragments = new Map<string, Section>();
  readonly #values: ReadonlyMap<string, Values[string]>;
  readonly #unused: Set<string>;

  constructor(files: ReadonlyMap<string, string>, values: Values) {
    this.#values = new Map(Object.entries(values));
    const sections = [...files].flatMap(([file, text]) => parseSections(file, text));
    for (const section of sections.filter(({ kind }) => kind !== 'part')) {
      const { file, name } = section;
      if (this.#fragments.has(name) || this.#values.has(name)) throw invalid(file, `"${name}" is defined twice`);
      this.#fragments.set(name, section);
    }
    this.#unused = new Set([...this.#values.keys(), ...this.#fragments.keys()]);

    const modules = Object.fromEntries<Record<string, string>>([...files.keys()].map((file) => [file, {}]));
    for (const { file, kind, name, parameters, text } of sections) {
      if (kind === 'export') this.fragment(name, parameters);
      if (kind !== 'part') continue;
      if (name in modules[file]) throw invalid(file, `"${name}" is defined twice`);
      modules[file][name] = this.#expand(file, text, new Map());
    }
    if (this.#unused.size > 0) throw new Error(`no SQL file uses ${[...this.#unused].join(', ')}`);
    this.modules = modules;
  }

  fragment(name: string, args: readonly string[]): string {
    const fragment = this.#fragments.get(name);
    if (fragment?.kind !== 'export') throw new Error(`no SQL file exports ${name}`);
    return this.#resolve(fragment.file, name, args);
  }

  /** Replaces placeholders. Inserted text is not scanned again, so an argument from TypeScript may contain anything. */
  #expand(file: string, text: string, bound: ReadonlyMap<string, string>): string {
    const opening = /\{\{(\w*)/g;
    let result = '';
    let copied = 0;
    for (let match = opening.exec(text); match !== null; match = opening.exec(text)) {
      const name = match[1];
      const { args, end } = parseArguments(text, opening.lastIndex);
      if (!text.startsWith('}}', end)) throw invalid(file, `placeholder "${name}" is not closed`);
      const expanded = args.map((argument) => this.#expand(file, argument, bound));
      result += text.slice(copied, match.index) + (bound.get(name) ?? this.#resolve(file, name, expanded));
      copied = opening.lastIndex = end + 2;
    }
    return result + text.slice(copied);
  }

  #resolve(file: string, name: string, args: readonly string[]): string {
    this.#unused.delete(name);
    const value = this.#values.get(name);
    if (typeof value === 'function') return value(...args);
    const fragment = this.#fragments.get(name);
    if (value === undefined && fragment === undefined) throw invalid(file, `"${name}" is not defined`);
    const parameters = fragment?.parameters ?? [];
    if (args.length !== parameters.length) throw invalid(file, `wrong number of arguments for "${name}"`);
    if (fragment === undefined) return String(value);
    return this.#expand(fragment.file, fragment.text, new Map(parameters.map((one, at) => [one, args[at]])));
  }
}

function parseSections(file: string, content: string): Section[] {
  const [header, ...sections] = `\n${content.replaceAll('\r\n', '\n')}`.split(/\n(?=--\s*@)/);
  if (sections.length === 0 || /^(?!--).*\S/m.test(header)) throw invalid(file, 'the first marker is missing');
  return sections.map((section): Section => {
    const [marker] = section.split('\n', 1);
    const text = section.replace(/^(?:--.*\n?)+/, '').trim();
    if (text === '') throw invalid(file, `section "${marker}" is empty`);
    const part = PART.exec(marker);
    if (part !== null) return { file, kind: 'part', name: part[1], parameters: [], text };
    const fragment = FRAGMENT.exec(marker);
    if (fragment === null) throw invalid(file, `unrecognized marker "${marker}"`);
    const parameters = fragment.at(3)?.split(', ') ?? [];
    const unused = parameters.find((parameter) => !text.includes(`{{${parameter}}}`));
    if (unused !== undefined) throw invalid(file, `parameter "${unused}" is not used`);
    return { file, kind: fragment[1] === 'export' ? 'export' : 'define', name: fragment[2], parameters, text };
  });
}

/** Splits the parenthesized argument list that begins at `start`, if any. `end` is the position after the list. */
function parseArguments(text: string, start: number): { args: string[]; end: number } {
  const args: string[] = [];
  if (text[start] !== '(') return { args, end: start };
  const list = text.slice(start);
  let depth = 0;
  let from = 1;
  for (const { 0: token, index } of list.matchAll(/'[^']*'|[(),]/g)) {
    if (depth === 1 && (token === ',' || token === ')')) {
      args.push(list.slice(from, index).trim());
      from = index + 1;
    }
    if (token === '(') depth++;
    if (token === ')' && --depth === 0) return { args, end: start + from };
  }
  return { args, end: text.length };
}
