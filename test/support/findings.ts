import type { Finding, FindingCode } from '../../src/admin/diagnosis/finding.ts';
import { askStatus } from '../../src/cli/status/ask.ts';
import type { RunningCluster } from './running-cluster.ts';
import { waitFor } from './wait-for.ts';

export async function findingCodes(cluster: RunningCluster, node: number): Promise<FindingCode[]> {
  return (await askStatus(cluster.node(node).metrics)).findings.map(({ code }) => code);
}

export function waitForFinding(cluster: RunningCluster, node: number, code: FindingCode): Promise<Finding> {
  let findings: readonly Finding[] = [];
  return waitFor(
    `node ${node} reports ${code}`,
    async () => {
      ({ findings } = await askStatus(cluster.node(node).metrics));
      return findings.find((one) => one.code === code);
    },
    { timeoutMs: 60_000, everyMs: 250, describe: () => findings },
  );
}
