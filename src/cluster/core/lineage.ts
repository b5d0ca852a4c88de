/**
 * Decides whether a server's data descends from the cluster's. A complete decision log does not prove that, because the
 * log can begin with existing data. Until its lineage is settled, a server is not used, so its node can become neither
 * a member nor a donor. There are three ways to settle it (docs/internals/recovery.md):
 *
 * - A proxy has installed a copy of a member's data.
 * - The node has founded the cluster, and its server has the data with which the cluster began.
 * - `pgmm adopt` has found the name of a decision log in the server, and that log is one of this cluster's.
 */
import type { NodeId } from '../../runtime/ids.ts';

/** Describes the schemas and rows of a server's replicated databases. */
export interface DataDigest {
  /** Whether the databases contain no object. */
  readonly isEmpty: boolean;
  readonly major: number;
  /** A hash of what all major versions print alike. */
  readonly portable: string;
  /** A hash of the rest, such as the definitions of views. It is comparable only within one major version. */
  readonly exact: string;
}

/** What a heartbeat reports about the lineage of the sender's server. */
export type LineageReport =
  /** The server has not been read yet, or is not offered as the cluster's first data. */
  | { readonly state: 'unknown' }
  /** A founder offers this data as the cluster's first. */
  | { readonly state: 'offered'; readonly data: DataDigest }
  /** The server will be replaced by a copy, so its data does not count. */
  | { readonly state: 'withdrawn' }
  /**
   * `data` is the cluster's first data, if the sender's server had it. `logs` has the names of all decision logs of the
   * cluster that the sender has met. A proxy before SINCE_0_11 knows neither.
   */
  | { readonly state: 'settled'; readonly data?: DataDigest | undefined; readonly logs?: readonly string[] };

/** The last report of each other node with data. */
export type LineageReports = ReadonlyMap<NodeId, LineageReport>;

export type Verdict =
  | { readonly type: 'descends' }
  /** The cluster has other data, and this server needs a copy of it. */
  | { readonly type: 'unrelated' }
  /** No founder may begin, until an operator has chosen whose data to keep. Each group has equal data. */
  | { readonly type: 'founders-differ'; readonly groups: readonly (readonly NodeId[])[] }
  | { readonly type: 'undecided' };

const isSameData = (a: DataDigest, b: DataDigest): boolean =>
  a.portable === b.portable && (a.major !== b.major || a.exact === b.exact);

const settledAmong = (reports: LineageReports) => [...reports.values()].filter((one) => one.state === 'settled');

/**
 * Judges the data of a founder. The cluster begins when all founders that have any objects agree. Empty servers never
 * outvote one with data, however many they are. A founder that asks later is compared with those that have begun.
 */
export function judgeFounder(self: NodeId, own: DataDigest, reports: LineageReports): Verdict {
  const settled = settledAmong(reports);
  if (settled.length > 0) {
    const first = settled.flatMap(({ data }) => data ?? []);
    return { type: first.length > 0 && first.every((data) => isSameData(data, own)) ? 'descends' : 'unrelated' };
  }
  const offers = new Map([[self, own]]);
  for (const [node, report] of reports) {
    if (report.state === 'unknown') return { type: 'undecided' };
    if (report.state === 'offered') offers.set(node, report.data);
  }
  const areAllEmpty = [...offers.values()].every(({ isEmpty }) => isEmpty);
  const groups = groupByData([...offers].filter(([, { isEmpty }]) => areAllEmpty || !isEmpty));
  if (groups.length > 1) return { type: 'founders-differ', groups };
  return { type: groups[0].includes(self) ? 'descends' : 'undecided' };
}

function groupByData(offers: readonly (readonly [NodeId, DataDigest])[]): NodeId[][] {
  const groups: (readonly [NodeId, DataDigest])[][] = [];
  for (const offer of offers.toSorted(([a], [b]) => a - b)) {
    const group = groups.find((members) => members.every(([, data]) => isSameData(data, offer[1])));
    if (group === undefined) groups.push([offer]);
    else group.push(offer);
  }
  return groups.map((members) => members.map(([node]) => node));
}

/**
 * Judges adopted data, which belonged to the decision log `ancestor`. Log names are random, so they tell apart two
 * clusters of the same name. `known` has the names that this node has recorded itself.
 */
export function judgeAdopted(ancestor: string, known: readonly string[], reports: LineageReports): Verdict {
  const settled = settledAmong(reports);
  const lists = settled.flatMap(({ logs }) => (logs === undefined ? [] : [logs]));
  if ([known, ...lists].some((logs) => logs.includes(ancestor))) return { type: 'descends' };
  if (lists.length > 0) return { type: 'unrelated' };
  // If no node can be asked, the operator's word counts.
  return { type: reports.size === 0 || settled.length > 0 ? 'descends' : 'undecided' };
}
