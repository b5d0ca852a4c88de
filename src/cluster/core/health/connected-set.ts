import type { NodeId } from '../../../runtime/ids.ts';

export interface SetCriteria {
  readonly areLinked: (a: NodeId, b: NodeId) => boolean;
  /** A positive number. */
  readonly weightOf: (node: NodeId) => number;
  /** A set of at least this size is preferred to any smaller one. */
  readonly minimum: number;
}

/**
 * Returns the heaviest subset in which every node has a link to every other. Among equals, it has the earlier nodes.
 * The search branches only at missing links.
 */
export function bestConnectedSet(nodes: readonly NodeId[], criteria: SetCriteria): readonly NodeId[] {
  const { areLinked, weightOf, minimum } = criteria;
  const end = nodes.find((one) => nodes.some((other) => !areLinked(one, other)));
  if (end === undefined) return nodes;
  const bestOf = (isKept: (node: NodeId) => boolean): readonly NodeId[] =>
    bestConnectedSet(nodes.filter(isKept), criteria);
  const [withEnd, without] = [bestOf((node) => areLinked(end, node)), bestOf((node) => node !== end)];
  const suffices = (set: readonly NodeId[]): boolean => set.length >= minimum;
  if (suffices(withEnd) !== suffices(without)) return suffices(withEnd) ? withEnd : without;
  const weight = (set: readonly NodeId[]): number => set.reduce((sum, node) => sum + weightOf(node), 0);
  return weight(withEnd) >= weight(without) ? withEnd : without;
}
