import { SINCE_0_11 } from '../../commit/core/protocol-version.ts';
import type { SettingValues } from '../../commit/core/types.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { NodeContext } from './node-context.ts';
import type { Proposals } from './proposals.ts';

/** A setting for which some node's file does not have the recorded value. */
export interface SettingDifference {
  readonly name: string;
  /** Null until the log has a value. */
  readonly recorded: string | null;
  /** The values of the nodes that have reported one. */
  readonly files: readonly { readonly node: NodeId; readonly value: string }[];
}

/**
 * Keeps the cluster's settings in the log (docs/internals/settings.md). Every node reports its file's values to all
 * others. The leader records a new value when all data nodes have reported it.
 */
export class SettingsAgreement {
  readonly #node: NodeContext;
  readonly #proposals: Pick<Proposals, 'duties' | 'proposeToLeader'>;
  readonly #reported = new Map<NodeId, SettingValues>();
  /** The values last sent to each peer on its present link. */
  readonly #sent = new Map<NodeId, SettingValues>();

  constructor(node: NodeContext, proposals: Pick<Proposals, 'duties' | 'proposeToLeader'>) {
    this.#node = node;
    this.#proposals = proposals;
  }

  /** The reason why this node must not be a member, if it cannot apply a recorded value. */
  get obstacle(): string | undefined {
    const { file } = this.#node.settings;
    const recorded = this.#node.log.state.settings;
    const name = file?.fixed.find((one) => one in recorded && recorded[one] !== file.values[one]);
    return name === undefined ? undefined : `its ${name} differs from the cluster's`;
  }

  get differences(): SettingDifference[] {
    const { file, voters } = this.#node.settings;
    const recorded = this.#node.log.state.settings;
    return Object.keys(file?.defaults ?? {}).flatMap((name) => {
      const files = this.#filesOf(voters, name);
      const isEqual = files.every(({ value }) => value === (name in recorded ? recorded[name] : files[0].value));
      return isEqual ? [] : [{ name, recorded: name in recorded ? recorded[name] : null, files }];
    });
  }

  onReport(from: NodeId, values: SettingValues): void {
    this.#reported.set(from, values);
  }

  onLinkUp(peer: NodeId): void {
    this.#sent.delete(peer);
  }

  /** Must run before the node asks for admission, so that the leader never acts on a member's former file. */
  tick(): void {
    const { self, voters, file } = this.#node.settings;
    if (file === undefined || this.#node.log.state.version < SINCE_0_11) return;
    for (const peer of voters) {
      if (peer === self || this.#sent.get(peer) === file.values) continue;
      this.#sent.set(peer, file.values);
      this.#node.send(peer, { t: 'settings', values: file.values });
    }
    const recorded = this.#proposals.duties?.settings;
    if (recorded === undefined) return;
    const changes = Object.keys(file.defaults).flatMap((name) => {
      const value = this.#choose(name, name in recorded, file.defaults[name]);
      return value === undefined || value === recorded[name] ? [] : [[name, value] as const];
    });
    if (changes.length > 0)
      this.#proposals.proposeToLeader({ type: 'settings', values: { ...recorded, ...Object.fromEntries(changes) } });
  }

  /**
   * Returns the value that the log should have, or undefined to leave it. A first value is needed even if the files
   * differ. It is the most common one; among equally common ones the default, or else that of the first node.
   */
  #choose(name: string, isRecorded: boolean, preset: string): string | undefined {
    const { nodes } = this.#node.settings;
    const values = this.#filesOf(nodes, name).map(({ value }) => value);
    if (values.length < nodes.length) return undefined;
    const countOf = (value: string): number => values.filter((one) => one === value).length;
    const [best] = values.toSorted((a, b) => countOf(b) - countOf(a) || Number(b === preset) - Number(a === preset));
    return !isRecorded || countOf(best) === nodes.length ? best : undefined;
  }

  #filesOf(nodes: readonly NodeId[], name: string): SettingDifference['files'] {
    const { self, file } = this.#node.settings;
    return nodes.flatMap((node) => {
      const values = node === self ? file?.values : this.#reported.get(node);
      return values !== undefined && name in values ? [{ node, value: values[name] }] : [];
    });
  }
}
