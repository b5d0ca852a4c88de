// Predicts what SQL can do to its session. A router needs this, because PostgreSQL does not list custom settings, and
// because querying the state after every transaction would be too slow.
import { Words } from './text/words.ts';

/** The bits of a set of effects. */
export const Effect = {
  /** The session's state may change, so it must be queried. */
  state: 1,
  /** The session may get state that no query shows, such as a custom setting with a computed name. */
  hidden: 2,
  /** The next three are the hazards of wire/router-messages.ts. */
  lock: 4,
  lasting: 8,
  external: 16,
  /** LOCK, or a locking clause such as FOR UPDATE. It is the same hazard as `lock`, but ends with the transaction. */
  explicitLock: 32,
  /** Dynamic SQL whose command is visible. Its computed parts may change the state. Only a function's body has this. */
  dynamic: 64,
} as const;

export const HIDDEN_STATE = Effect.state | Effect.hidden | Effect.lasting;
export const UNKNOWN_CODE = HIDDEN_STATE | Effect.external;
const LASTING_STATE = Effect.state | Effect.lasting;

export interface TextEffects {
  effects: number;
  /** Whether the text may change rows, and so fire triggers. */
  writes: boolean;
  /** The names and key words, in the form of `nameKey`. */
  readonly words: string[];
  /** The custom settings that the text sets or reads. */
  readonly settings: string[];
  /** The numbers of the parameters that name a setting. */
  readonly parameters: number[];
  /** The prepared statements that EXECUTE runs. */
  readonly executes: string[];
}

/** The effects of a database's functions, views and triggers. */
export interface SchemaEffects {
  /** The keys come from `nameKey` and `writeKey`. The empty key applies to every statement. */
  readonly byName: ReadonlyMap<string, number>;
  /** For each key with the effect `hidden`, an object that causes it, as in `function "audit"`. */
  readonly unknownCode: ReadonlyMap<string, string>;
  readonly settings: readonly string[];
}

/** Long and non-ASCII names have several spellings, so they all share one key. */
export const nameKey = (name: string): string => (/^[ -~]{1,59}$/.test(name) ? name.toLowerCase() : '?');
/** Returns the key for the effects of changing a relation's rows. */
export const writeKey = (key: string): string => `${key}!`;

export const withEffects = (effects: number): TextEffects => ({
  effects,
  writes: false,
  words: [],
  settings: [],
  parameters: [],
  executes: [],
});

const BUILT_INS: readonly (readonly [RegExp, number])[] = [
  [/^pg_(?:try_)?advisory_xact_lock/, Effect.lock],
  [/^pg_(?:try_)?advisory_(?:un)?lock/, LASTING_STATE | Effect.lock],
  [/^(?:setseed|query_to_xml\w*|ts_stat)$/, HIDDEN_STATE],
  [/^pg_(?:backup_start|(?:create|copy)_\w+_slot|replication_origin_session_setup)$/, UNKNOWN_CODE],
  [/^pg_(?:(?:cancel|terminate)_backend|reload_conf|switch_wal|promote|stat_reset\w*)$/, Effect.external],
  [/^pg_(?:drop_replication_slot|replication_slot_advance|logical_(?:emit|slot_get)\w+)$/, Effect.external],
  [
    /^(?:lo_(?:im|ex)port|pg_create_restore_point|pg_rotate_logfile|setval(?:_here|_internal|_forward)?)$/,
    Effect.external,
  ],
];
const ANY_BUILT_IN = new RegExp(BUILT_INS.map(([pattern]) => pattern.source).join('|'));

export const builtInEffects = (name: string): number =>
  ANY_BUILT_IN.test(name) ? BUILT_INS.find(([pattern]) => pattern.test(name))![1] : 0;

/** The built-in settings that a session can assign, but that pg_settings omits for some or all roles. */
const UNLISTED = ['seed', 'dynamic_library_path', 'extension_control_path', 'session_preload_libraries'];

/** Records that a setting is assigned. Built-in settings need no record, because pg_settings lists them. */
export function addSetting(found: TextEffects, name: string): void {
  const key = name.toLowerCase();
  if (key.length < 256 && /^[\w$]+(?:\.[\w$]+)+$/.test(key)) found.settings.push(key);
  else if (!/^\w*$/.test(key) || UNLISTED.includes(key)) found.effects |= HIDDEN_STATE;
}

/** The commands that change a session only through the functions that they call. SET has a rule of its own. */
const PLAIN_COMMANDS: ReadonlySet<string> = new Set([
  ...['select', 'insert', 'update', 'delete', 'merge', 'with', 'values', 'table', 'copy', 'call', 'execute', 'explain'],
  ...['begin', 'start', 'commit', 'end', 'rollback', 'abort', 'savepoint', 'release', 'show', 'fetch', 'move', 'lock'],
  ...['notify', 'set', '(', ';'],
]);
const COMMANDS: ReadonlyMap<string, number> = new Map([
  ...['drop', 'listen', 'unlisten'].map((command) => [command, Effect.state] as const),
  ...['prepare', 'deallocate', 'discard'].map((command) => [command, LASTING_STATE] as const),
  ['load', HIDDEN_STATE],
  ['lock', Effect.explicitLock],
  ['checkpoint', Effect.external],
]);
const WRITING: ReadonlySet<string> = new Set(['insert', 'update', 'delete', 'merge', 'truncate', 'copy']);
/** The words after which a statement of PL/pgSQL begins. */
const BEFORE_STATEMENT: ReadonlySet<string> = new Set(['begin', 'then', 'else', 'loop']);
/** The limit for code in strings that are themselves in code. */
const MAX_DEPTH = 4;

/** Analyzes a client's statements or, with `isBody`, the body of a function in SQL or PL/pgSQL. */
export function findEffects(sql: Uint8Array, isBody = false): TextEffects {
  const found = withEffects(0);
  new Scan(found, sql, isBody ? 1 : 0).run();
  for (const list of [found.words, found.settings, found.parameters, found.executes]) removeDuplicates(list);
  return found;
}

/** Leaves a short list alone, because that is faster. */
function removeDuplicates(list: unknown[]): void {
  if (list.length > 32) for (const item of new Set(list.splice(0))) list.push(item);
}

const isString = (token: string): boolean => token.startsWith("'");
const isName = (token: string): boolean => /^[a-z_\x80-\xff]/.test(token);

class Scan {
  readonly #found: TextEffects;
  readonly #depth: number;
  /** The tokens in lower case. A name has no quotes, and a string has only an opening quote. */
  readonly #tokens: string[] = [];
  /** The first word of the current statement. */
  #command = '';
  /** Whether the strings of the current statement are code. */
  #runsStrings = false;
  /** The results of `#holdsCommands`. */
  readonly #variables = new Map<string, boolean>();

  constructor(found: TextEffects, sql: Uint8Array, depth: number) {
    this.#found = found;
    this.#depth = depth;
    const original = Buffer.from(sql.buffer, sql.byteOffset, sql.length).toString('latin1');
    const text = original.toLowerCase();
    for (const words = new Words(sql, 0, sql.length); words.next();) {
      const { kind } = words;
      let token = text.slice(words.start, words.end);
      if (kind === 'name' && token.startsWith('u')) found.effects |= UNKNOWN_CODE;
      else if (kind === 'name') token = token.slice(1, -1);
      else if (kind === 'dollar') token = token.replace(/^(\$[^$]*\$)(.*)\1$/s, "'$2");
      else if (kind === 'string' || kind === 'escaped' || kind === 'other') {
        token = `'${token.slice(token.indexOf("'") + 1, -1).replaceAll("''", "'")}`;
        if (kind === 'escaped') token = token.replace(/\\[nrt]/g, '\n').replaceAll("\\'", "'");
      }
      if (kind === 'word' || kind === 'name') found.words.push(nameKey(token));
      if (depth === 0 && this.#tokens.at(-1) === 'execute')
        found.executes.push(kind === 'name' ? original.slice(words.start + 1, words.end - 1) : token);
      this.#tokens.push(token);
    }
  }

  run(): void {
    let previous = ';';
    for (let at = 0; at < this.#tokens.length; at++) {
      const token = this.#tokens[at];
      if (previous === ';') this.#runsStrings = false;
      if (previous === ';' || (this.#depth > 0 && BEFORE_STATEMENT.has(previous))) this.#statement(token, at);
      if (isString(token)) this.#string(token, previous);
      else if (token.length > 3) this.#word(token, previous, at);
      previous = token;
    }
  }

  #at(at: number): string {
    return this.#tokens.at(at) ?? '';
  }

  #statement(command: string, at: number): void {
    const found = this.#found;
    this.#command = command;
    this.#runsStrings ||= command === 'do';
    found.effects |= COMMANDS.get(command) ?? (this.#depth > 0 || PLAIN_COMMANDS.has(command) ? 0 : Effect.state);
    if (command === 'set' || command === 'reset') this.#set(at + 1);
    if (command === 'alter' && this.#at(at + 1) === 'system') found.effects |= Effect.external;
  }

  #string(token: string, previous: string): void {
    if (this.#command === 'copy' && ['to', 'from', 'program'].includes(previous))
      this.#found.effects |= Effect.external;
    // The schema model never has a function that is temporary, or that its transaction drops again.
    if (!this.#runsStrings && !(this.#command === 'create' && previous === 'as')) return;
    this.#code(token, previous);
  }

  #code(token: string, previous: string): void {
    const continuesUpdate =
      previous === '|' && /^'\s+set\s/.test(token) && this.#tokens.some((one) => /^'\s*(?:update|merge)\s/.test(one));
    const code = Buffer.from(`${continuesUpdate ? 'update' : ''}${token.slice(1)}`, 'latin1');
    if (this.#depth === MAX_DEPTH) this.#found.effects |= UNKNOWN_CODE;
    else new Scan(this.#found, code, this.#depth + 1).run();
  }

  #word(word: string, previous: string, at: number): void {
    const found = this.#found;
    const next = this.#at(at + 1);
    switch (word) {
      case 'set_config':
        return next === '(' ? this.#setConfig(at + 2) : undefined;
      case 'current_setting':
        if (/^'\w+(?:\.\w+)+$/.test(this.#at(at + 2))) addSetting(found, this.#at(at + 2).slice(1));
        return;
      case 'execute':
        if (this.#depth > 0 && !['function', 'procedure', 'on'].includes(next)) this.#dynamicSql(at + 1);
        return;
      case 'language':
        if (this.#command === 'do' && !next.endsWith('plpgsql')) found.effects |= UNKNOWN_CODE;
        return;
      case 'into':
        if (this.#depth === 0 && !WRITING.has(previous)) found.effects |= Effect.state;
        return;
      case 'create':
      case 'hold':
      case 'pg_temp':
      case 'pg_settings':
        found.effects |= Effect.state;
        return;
      default:
        if ((word === 'update' || word === 'share') && (previous === 'for' || previous === 'key'))
          found.effects |= Effect.explicitLock;
        found.writes ||= WRITING.has(word);
        if (next === '(' || previous === '.') found.effects |= builtInEffects(word);
    }
  }

  /** Analyzes SET or RESET. In dynamic SQL, the name may be incomplete. */
  #set(from: number): void {
    const scope = this.#at(from + 1) === '.' ? '' : this.#at(from);
    if (scope === 'transaction' || scope === 'constraints') return;
    let at = scope === 'local' || scope === 'session' ? from + 1 : from;
    let name = this.#at(at).slice(0, 63);
    for (; this.#at(at + 1) === '.'; at += 2) name += `.${this.#at(at + 2).slice(0, 63)}`;
    const isCut = this.#depth > 1 && this.#command === 'set' && ['', '%'].includes(this.#at(at + 1));
    if (scope !== 'local') this.#found.effects |= Effect.state;
    if (isName(this.#at(at)) && (!isCut || name === 'role' || name === 'authorization')) addSetting(this.#found, name);
    else if (scope !== 'local') this.#found.effects |= HIDDEN_STATE;
  }

  /** Analyzes a call of set_config(), whose arguments begin at `from`. */
  #setConfig(from: number): void {
    let end = from;
    // The limit keeps nested calls from taking quadratic time.
    for (let depth = 1; depth > 0 && end < Math.min(this.#tokens.length, from + 200); end++)
      depth += Number(this.#at(end) === '(') - Number(this.#at(end) === ')');
    const isLocal = end < from + 200 && this.#tokens.slice(end - 3, end).join(' ') === ', true )';
    const name = this.#at(from);
    const isAlone = /^(?:: : (?:text|varchar) )?,/.test(this.#tokens.slice(from + 1, from + 5).join(' '));
    const isBound = /^\$\d+$/.test(name) && this.#depth === 0 && PLAIN_COMMANDS.has(this.#command);
    if (!isLocal) this.#found.effects |= Effect.state;
    if (isAlone && isString(name)) addSetting(this.#found, name.slice(1));
    else if (isAlone && isBound) this.#found.parameters.push(Number(name.slice(1)));
    else if (!isLocal) this.#found.effects |= HIDDEN_STATE;
  }

  /** Analyzes the EXECUTE of PL/pgSQL. The command must be visible, and the constant parts are then treated as code. */
  #dynamicSql(from: number): void {
    const isVisible = this.#beginsCommand(from) || this.#holdsCommands(this.#at(from), this.#at(from + 1));
    this.#found.effects |= isVisible ? Effect.dynamic : UNKNOWN_CODE;
    this.#runsStrings = true;
  }

  /** Whether the value of an expression begins with a visible command, or with that in `variable`. */
  #beginsCommand(from: number, variable?: string): boolean {
    let at = from;
    while (['pg_catalog', '.', 'format', 'concat', '('].includes(this.#at(at))) at++;
    return this.#at(at) === variable || /^'\s*(?!do\b|execute\b)[a-z]+\s/.test(this.#at(at));
  }

  /** Whether a variable of PL/pgSQL gets only visible commands. Analyzes their constant parts. */
  #holdsCommands(variable: string, next: string): boolean {
    if (!isName(variable) || ['(', '.', '['].includes(next)) return false;
    const known = this.#variables.get(variable);
    if (known !== undefined) return known;
    const assignments = assignmentsOf(this.#tokens, variable);
    const isVisible =
      assignments?.every((at) => this.#beginsCommand(at, variable)) === true && this.#beginsCommand(assignments[0]);
    this.#variables.set(variable, isVisible);
    for (let at of isVisible ? assignments : [])
      for (; at < this.#tokens.length && this.#at(at) !== ';'; at++)
        if (isString(this.#at(at))) this.#code(this.#at(at), this.#at(at - 1));
    return isVisible;
  }
}

/**
 * Returns where the expressions begin that a body assigns to a variable. Returns undefined if the variable is not
 * declared in the body, or if a query or a procedure may assign it.
 */
function assignmentsOf(tokens: readonly string[], variable: string): number[] | undefined {
  const expressions: number[] = [];
  let isDeclared = false;
  /** Whether a name at this place would get a value other than by an assignment. */
  let isTarget = false;
  let isCall = false;
  for (const [at, token] of tokens.entries()) {
    const previous = tokens[at - 1] ?? ';';
    if (previous === ';') isCall = false;
    isCall ||= token === 'call' || token === 'diagnostics';
    isTarget =
      ['into', 'strict', 'for', 'foreach'].includes(previous) || (isTarget && (token === ',' || previous === ','));
    if (token !== variable) continue;
    if (isTarget || isCall || previous === '.') return undefined;
    if (previous !== ';' && previous !== 'declare' && !BEFORE_STATEMENT.has(previous)) continue;
    const start = tokens.slice(at + 1, at + 8).join(' ');
    const match = /^((?:constant )?(?:text|varchar|character varying) (?:not null )?)?(: =|=|default|;)(?: |$)/.exec(
      start,
    );
    if (match === null) continue;
    isDeclared ||= match.at(1) !== undefined;
    const expression = at + 1 + match[0].trim().split(' ').length;
    if (match[2] !== ';' && !/^(?:'|null) ;/.test(tokens.slice(expression, expression + 2).join(' ')))
      expressions.push(expression);
  }
  return isDeclared && expressions.length > 0 ? expressions : undefined;
}
