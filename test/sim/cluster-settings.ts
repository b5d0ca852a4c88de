import type { FileSettings } from '../../src/cluster/core/types.ts';
import type { SettingValues } from '../../src/commit/core/types.ts';
import { allReturn, write, type Scenario } from './health.ts';
import type { SimNode } from './node.ts';
import { Violation } from './trace.ts';
import type { World } from './world.ts';

const TIMEOUT = 'heartbeat.timeout';

/** A node's file, and the timeouts that its proxy derives from it and from the log, as ClusterSettings does. */
export class SimFile implements FileSettings {
  readonly fixed = ['stride'];
  readonly #node: SimNode;
  /** What the proxy will read at its next start. */
  edits: SettingValues = {};
  values: SettingValues = {};
  /** Every timeout with which the proxy has started. */
  readonly timeouts = new Set<string>();

  constructor(node: SimNode) {
    this.#node = node;
  }

  get defaults(): SettingValues {
    return { [TIMEOUT]: String(this.#node.world.settings.heartbeatTimeout), stride: '16' };
  }

  get shorterTimeout(): number {
    return Math.min(...this.#timeouts);
  }

  get longerTimeout(): number {
    return Math.max(...this.#timeouts);
  }

  get #timeouts(): number[] {
    const core = this.#node.core as SimNode['core'] | undefined;
    return [this.values[TIMEOUT], core?.logState.settings[TIMEOUT] ?? this.values[TIMEOUT]].map(Number);
  }

  load(): this {
    this.values = { ...this.defaults, ...this.edits };
    this.timeouts.add(this.values[TIMEOUT]);
    return this;
  }
}

/** Checks a new SETTINGS entry. */
export function checkRecorded({ nodes }: World, values: SettingValues): void {
  const other = nodes.find(({ file }) => !file.timeouts.has(values[TIMEOUT]));
  if (other !== undefined)
    throw new Violation('settings', `the log has a timeout of ${values[TIMEOUT]}, which node ${other.id} never had`);
}

function restartWith(node: SimNode, edits: SettingValues): void {
  node.world.record('====', `node ${node.id} restarts with ${JSON.stringify(edits)}`);
  node.file.edits = { ...node.file.edits, ...edits };
  node.crash();
  node.start();
}

/** Changes the timeout node by node, and then gives one node a value that it cannot replace with the cluster's. */
export function* settingsScenario(world: World): Scenario {
  const { nodes, rng, oracle, settings } = world;
  const isEverywhere = (timeout: string) => () =>
    nodes.every(({ core }) => core.logState.settings[TIMEOUT] === timeout && core.settingDifferences.length === 0);
  yield ['the settings are recorded', isEverywhere(String(settings.heartbeatTimeout))];
  for (const timeout of [2 * settings.heartbeatTimeout, settings.heartbeatTimeout].map(String)) {
    for (const [done, node] of rng.shuffle([...nodes]).entries()) {
      if (done > 0)
        yield ['all nodes see the difference', () => nodes.every(({ core }) => core.settingDifferences.length === 1)];
      restartWith(node, { [TIMEOUT]: timeout });
      yield* allReturn(world);
      yield* write(world, node, 1);
    }
    yield ['the new value is recorded', isEverywhere(timeout)];
  }
  world.count('settings changed');
  if (nodes.length < 3) return;
  const [odd, writer] = rng.shuffle([...nodes]);
  restartWith(odd, { stride: '8' });
  yield* write(world, writer, 6);
  if (oracle.members.has(odd.id)) throw new Violation('settings', `node ${odd.id} is a member with another stride`);
  restartWith(odd, { stride: '16' });
  yield* allReturn(world);
}
