import { plural } from '../../runtime/plural.ts';

/** An object that differs between the nodes, or a problem on a single node. */
export interface Difference {
  readonly kind:
    'data' | 'schema' | 'index' | 'prepared' | 'slot' | 'commit index' | 'order' | 'connection' | 'interrupted';
  readonly database?: string;
  /** The object that differs, such as `table public.t`, `function public.f(integer)` or `slot pgmm_1`. */
  readonly object: string;
  /** The state of the object on each node, by node name. */
  readonly nodes: Readonly<Record<string, string>>;
  /** The rows that differ between the nodes, up to the limit of --rows. */
  readonly rows?: readonly RowDifference[];
  /** The qualified name, if the rows of an ordinary table differ. */
  readonly table?: string;
  /** The columns of the table's key. */
  readonly key?: readonly string[];
  /** The columns that differ between those of `rows` that have the same key. */
  readonly columns?: readonly string[];
}

/** A type whose OIDs differ between the nodes. The nodes still count as the same. */
export interface Warning {
  readonly kind: 'type OID';
  readonly database: string;
  /** The qualified name of the type. */
  readonly object: string;
  /** The OIDs on each node, by node name. */
  readonly nodes: Readonly<Record<string, string>>;
}

/** A role whose password verifiers differ between the nodes. The nodes still count as the same. */
export interface PasswordWarning extends Pick<Difference, 'database' | 'object' | 'nodes'> {
  readonly kind: 'password';
}

export interface RowDifference {
  /** The compared text, whose columns are sorted by name. A very long text is cut off. */
  readonly row: string;
  /** The text of each value by column name, in the table's order. Long values are cut off. */
  readonly values: Readonly<Record<string, string | null>>;
  /** The number of copies of the row on each node, by node name. */
  readonly counts: Readonly<Record<string, number>>;
}

export interface VerifyReport {
  readonly same: boolean;
  /** The nodes that were compared. Each other node is a difference of kind `connection`. */
  readonly nodes: readonly string[];
  readonly databases: readonly {
    readonly name: string;
    readonly tables: number;
    readonly rows: number;
    readonly objects: number;
    /** The number of commits whose order was compared. Only commits that every node's WAL still contains count. */
    readonly commits: number;
  }[];
  readonly differences: readonly Difference[];
  readonly warnings: readonly (Warning | PasswordWarning)[];
  /** Notes on the objects that were not compared, with the reasons. */
  readonly notes: readonly string[];
  /** The suggested fixes. Empty unless the servers are known to be the nodes of a cluster. */
  readonly cures: readonly string[];
}

const isUnread = (kind: Difference['kind']): boolean => kind === 'connection' || kind === 'interrupted';

/** Formats the report as text: one line per warning or difference, followed by its nodes and rows. */
export function formatReport(report: VerifyReport): string[] {
  const lines: string[] = [];
  for (const { name, tables, rows, objects, commits } of report.databases) {
    lines.push(
      `database ${name}: ${tables} tables with ${rows} rows, ${objects} objects of its schema, ` +
        `${commits} commits in WAL`,
    );
  }
  lines.push(...report.notes.map((note) => `note: ${note}`));
  for (const { kind, database, object, nodes } of report.warnings) {
    lines.push(`WARNING  ${database === undefined ? '' : `${database}: `}${kind}: ${object}`);
    for (const [node, value] of Object.entries(nodes)) lines.push(`  ${node}: ${value}`);
  }
  for (const { kind, database, object, nodes, rows, key = [], columns = [] } of report.differences) {
    const label = isUnread(kind) ? 'NOT COMPARED' : kind === 'index' ? 'CORRUPT' : 'DIFFERENT';
    lines.push(`${label}  ${database === undefined ? '' : `${database}: `}${kind}: ${object}`);
    for (const [node, value] of Object.entries(nodes)) lines.push(`  ${node}: ${value}`);
    if (columns.length > 0) lines.push(`  columns that differ: ${columns.join(', ')}`);
    for (const { values, counts } of rows ?? []) {
      const found = Object.entries(counts).map(([node, count]) => `${node} ${count}×`);
      lines.push(`  ${found.join(', ')}: ${formatRow(values, [...key, ...columns])}`);
    }
  }
  lines.push(...report.cures.map((cure) => `cure: ${cure}`));
  return [...lines, summarize(report)];
}

function summarize({ differences, nodes }: VerifyReport): string {
  if (differences.length === 0) return `the same on ${nodes.join(', ')}`;
  const away = differences.filter(({ kind }) => isUnread(kind)).map(({ object }) => object);
  const count = plural(differences.length - away.length, 'difference');
  if (away.length === 0) return count;
  return `incomplete: could not read ${away.join(', ')}${nodes.length > 1 ? `; ${count} between the others` : ''}`;
}

/** The length of a row's text beyond which only its key and its differing columns are shown. */
const ROW_WIDTH = 200;

function formatRow(values: RowDifference['values'], always: readonly string[]): string {
  let width = 0;
  const all = Object.entries(values);
  const shown = all.flatMap(([name, value]) => {
    const text = `${name}=${value === null ? 'NULL' : /^-?[\d.]+$/.test(value) ? value : JSON.stringify(value)}`;
    if (width > ROW_WIDTH && !always.includes(name)) return [];
    width += text.length;
    return [text];
  });
  return [...shown, ...(shown.length < all.length ? ['…'] : [])].join(', ');
}
