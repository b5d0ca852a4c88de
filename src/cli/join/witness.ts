import { stringify } from 'yaml';
import type { Config } from '../../config/schema.ts';
import { commandText } from '../../runtime/command-text.ts';
import { poll } from '../dev/poll.ts';
import type { WrittenConfig } from '../init/config-text.ts';
import type { Print } from '../progress.ts';
import { controlService } from '../service.ts';
import { tryAskOwnStatus } from '../status/ask.ts';
import { nextSteps } from './steps.ts';

/** Returns the text of a witness's configuration file. */
export function witnessText(written: WrittenConfig): string {
  const { node, cluster, secret, supersedes, dataDir, own, peerTls, admin, databases, guard, shared, nodes } = written;
  const settings = stringify({
    node,
    cluster: { name: cluster, secret, supersedes },
    data_dir: dataDir,
    peer_listen: { host: '0.0.0.0', port: own.peer.port },
    peer_tls: peerTls,
    admin: { host: '0.0.0.0', port: own.admin.port, ...admin },
    log: { format: 'text' },
    // A node that joins through the witness gets the following from it.
    databases,
    guard,
    ...shared,
    nodes,
  });
  return `# pgmm as witness ${node} of cluster "${cluster}".\n${settings}`;
}

/** Starts a new witness, or prints the steps that remain for the operator. */
export async function startWitness(config: Config, steps: string[], start: boolean, print: Print): Promise<void> {
  if (!start || steps.length > 0) {
    const all = [...steps, `here: start the witness (systemctl enable --now pgmm, or ${commandText('run')})`];
    print(nextSteps(all));
    return;
  }
  await controlService({ action: 'start' });
  const votes = async (): Promise<boolean> => {
    const status = await tryAskOwnStatus(config);
    return status !== undefined && status.leader !== null && status.voiceless === null;
  };
  await poll('the witness votes', votes, {
    timeoutMs: 120_000,
    everyMs: 500,
    describe: () => 'see "journalctl -u pgmm"',
  });
  print(`node ${config.node} is a witness, and votes`);
}
