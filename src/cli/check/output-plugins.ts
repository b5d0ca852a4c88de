import { allowsOwnPlugin, elementsOf } from '../../postgres/server-settings.ts';
import { literal } from '../../runtime/sql-text.ts';
import { failed, type CheckResult } from './result.ts';

const NAME = 'output_plugin_libraries';

/** Slots that are open keep working without pgoutput, so the fault would show only at the proxy's next start. */
export function checkOutputPlugins(settings: ReadonlyMap<string, string>): CheckResult[] {
  const list = settings.get(NAME);
  if (list === undefined || allowsOwnPlugin(list)) return [];
  const wanted = ['pgoutput', ...elementsOf(list).filter((one) => one !== '')].map(literal).join(', ');
  const fix = `ALTER SYSTEM SET ${NAME} = ${wanted};  SELECT pg_reload_conf();`;
  return [failed(NAME, `'${list}' lacks pgoutput, with which the proxy reads the WAL`, fix)];
}
