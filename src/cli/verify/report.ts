/** An object that differs between the nodes, or a problem on a single node. */
export interface Difference {
  readonly kind: 'data' | 'schema' | 'prepared' | 'slot' | 'commit index' | 'order' | 'connection';
  readonly database?: string;
  /** The object that differs, such as `table public.t`, `function public.f(integer)` or `slot pgmm_1`. */
  readonly object: string;
  /** The state of the object on each node, by node name. */
  readonly nodes: Readonly<Record<string, string>>;
  /** The rows that differ between the nodes, up to the limit of --rows. */
  readonly rows?: readonly RowDifference[];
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
  readonly row: string;
  /** The number of copies of the row on each node, by node name. */
  readonly counts: Readonly<Record<string, number>>;
}

export interface VerifyReport {
  readonly same: boolean;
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
  for (const { kind, database, object, nodes, rows } of report.differences) {
    lines.push(`DIFFERENT  ${database === undefined ? '' : `${database}: `}${kind}: ${object}`);
    for (const [node, value] of Object.entries(nodes)) lines.push(`  ${node}: ${value}`);
    for (const { row, counts } of rows ?? []) {
      const found = Object.entries(counts).map(([node, count]) => `${node} ${count}×`);
      lines.push(`  ${found.join(', ')}: ${row.length > 200 ? `${row.slice(0, 199)}…` : row}`);
    }
  }
  lines.push(...report.cures.map((cure) => `cure: ${cure}`));
  const count = report.differences.length;
  lines.push(count === 0 ? `the same on ${report.nodes.join(', ')}` : `${count} difference${count === 1 ? '' : 's'}`);
  return lines;
}
