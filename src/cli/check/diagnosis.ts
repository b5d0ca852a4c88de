import { diagnose } from '../../admin/diagnosis/diagnose.ts';
import type { Finding } from '../../admin/diagnosis/finding.ts';
import { commandLines } from '../../admin/diagnosis/text.ts';
import type { Config } from '../../config/schema.ts';
import { askOwnStatus } from '../status/ask.ts';
import { examineFiles } from '../status/proxy-down.ts';
import { failed, ok, warning, type CheckResult } from './result.ts';

/**
 * Reports the findings of the running proxy, or else those about its files. Only a critical finding about this node
 * fails the check. A stopped proxy is normal, because the check precedes the first start.
 */
export async function checkDiagnosis(config: Config, file: string): Promise<CheckResult[]> {
  const fromFiles = async (): Promise<Finding[]> => diagnose(await examineFiles(config, file));
  const findings = await askOwnStatus(config).then(
    (status) => (status.node === config.node && status.cluster === config.cluster.name ? status.findings : fromFiles()),
    fromFiles,
  );
  const results = findings
    .filter(({ code }) => code !== 'proxy-stopped')
    .map((one) => {
      const result = one.severity === 'critical' && one.nodes.includes(config.node) ? failed : warning;
      const commands = one.commands.filter(({ line }) => !line.startsWith('sudo pgmm check'));
      return result(one.code, one.headline, [one.explanation, ...commandLines({ ...one, commands })].join('\n'));
    });
  return results.length > 0 ? results : [ok('diagnosis', 'no findings')];
}
