import { Grammar, GrammarFailure } from './grammar.ts';
import type { Charset, RawToken as Token } from './grammar.ts';
import { lenient } from './reading.ts';

export type { RawToken as Token } from './grammar.ts';

/** A node of PostgreSQL's raw parse tree as libpg_query writes it: `{ "SelectStmt": { … } }`. */
export type Node = Readonly<Record<string, unknown>>;

export interface RawStatement {
  readonly name: string;
  readonly node: Node;
  /**
   * Offsets into the text, without the white space and comments before it: UTF-16 units of a string, bytes of bytes.
   */
  readonly start: number;
  readonly end: number;
}

const grammar = new Grammar();

/** The parser is WebAssembly: call once before the first `parse`. */
export function loadParser(): Promise<void> {
  return grammar.load();
}

/**
 * The statements of a query string; undefined when PostgreSQL's grammar refuses it, that of older versions included.
 * Throws GrammarFailure where the parser can't tell, as with an expression that is nested too deeply for the stack of
 * this thread.
 */
export function parse(text: string): RawStatement[] | undefined {
  const bytes = Buffer.from(text, 'utf8');
  const statements = parseBytes(bytes, 'utf8') ?? parseBytes(lenient(bytes), 'utf8');
  if (statements === undefined || bytes.length === text.length) return statements;
  const offset = (byte: number): number => bytes.toString('utf8', 0, byte).length;
  return statements.map(({ name, node, start, end }) => ({ name, node, start: offset(start), end: offset(end) }));
}

/** The same of a text in any encoding whose characters beyond ASCII have no byte of ASCII's. Offsets count bytes. */
export function parseBytes(text: Uint8Array, charset: Charset): RawStatement[] | undefined {
  // Nothing but white space is a text to PostgreSQL, and none to the parser.
  if (text.every((byte) => byte <= 0x20)) return [];
  return grammar.parse(text, charset)?.stmts?.map(({ stmt = {}, stmt_location: start = 0, stmt_len: length = 0 }) => {
    const [name, node] = firstEntry(stmt);
    // No length: up to the end of the text.
    return { name, node, start, end: length === 0 ? text.length : start + length };
  });
}

/** Whether the grammar takes a text, or can't tell. */
export function mayBeAccepted(text: Uint8Array): boolean {
  try {
    return grammar.accepts(text);
  } catch (error) {
    if (error instanceof GrammarFailure) return true;
    throw error;
  }
}

/** The words and signs of a text that the grammar takes, without comments. Offsets count bytes. */
export function tokensOf(text: Uint8Array, charset: Charset): Token[] {
  return grammar.scan(text, charset).filter(({ tokenName }) => !tokenName.endsWith('COMMENT'));
}

/** The same of a string. */
export const tokens = (text: string): Token[] => tokensOf(Buffer.from(text), 'utf8');

/** With offsets in UTF-16 units. */
export function scan(text: string): Token[] {
  const bytes = Buffer.from(text);
  let [counted, units] = [0, 0];
  const offset = (byte: number): number => {
    units += bytes.toString('utf8', counted, byte).length;
    counted = Math.max(counted, byte);
    return units;
  };
  return tokens(text).map((token) => ({ ...token, start: offset(token.start), end: offset(token.end) }));
}

/** The single entry of a node that wraps another: its type and its body. */
export function firstEntry(wrapper: Node): [string, Node] {
  for (const [name, body] of Object.entries(wrapper)) return [name, isNode(body) ? body : {}];
  return ['', {}];
}

/** Property access on the untyped tree; every one of these is total. */
export const text = (node: Node, key: string): string => (typeof node[key] === 'string' ? node[key] : '');
export const flag = (node: Node, key: string): boolean => node[key] === true;
export const child = (node: Node, key: string): Node => (isNode(node[key]) ? node[key] : {});
export const list = (node: Node, key: string): Node[] => (Array.isArray(node[key]) ? node[key].filter(isNode) : []);

function isNode(value: unknown): value is Node {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** Every node of one type below `root`, however deep, in the order of the text. */
export function* descendants(root: unknown, type: string): Generator<Node> {
  // Not by recursion: an expression of some thousand terms is as deep.
  const left: unknown[] = [root];
  while (left.length > 0) {
    const next = left.pop();
    if (Array.isArray(next)) {
      for (let i = next.length - 1; i >= 0; i--) left.push(next[i]);
    } else if (next instanceof Found) {
      yield next.node;
    } else if (isNode(next)) {
      for (const [key, value] of Object.entries(next).reverse()) {
        if (typeof value !== 'object' || value === null) continue;
        left.push(value);
        if (key === type && isNode(value)) left.push(new Found(value));
      }
    }
  }
}

/** A node that is to be handed out before what is below it. */
class Found {
  readonly node: Node;

  constructor(node: Node) {
    this.node = node;
  }
}
