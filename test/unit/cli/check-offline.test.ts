import { expect, it, onTestFinished } from 'vitest';
import { checkCommand } from '../../../src/cli/check.ts';

it.each([
  ['docker/node1.yaml', 'ok', 0],
  ['docker/compose.yaml', 'failed', 1],
])('check --offline needs no server for %s', async (file, status, exitCode) => {
  onTestFinished(() => void (process.exitCode = undefined));
  const lines: string[] = [];
  await checkCommand((line) => lines.push(line)).parseAsync(['--offline', '--json', '--config', file], {
    from: 'user',
  });
  expect(JSON.parse(lines[0])).toMatchObject([{ name: 'configuration', status }]);
  expect(process.exitCode ?? 0).toBe(exitCode);
});
