import { describe, expect, it } from 'vitest';
import { createLogger } from '../../../src/runtime/log.ts';

function logged(format: 'json' | 'text', fields: object, message: string): string {
  let output = '';
  createLogger('info', 2, format, { write: (line) => (output += line) }).warn(fields, message);
  return output;
}

describe('the log', () => {
  it('writes one line per entry in text format, whatever a name contains', () => {
    const line = logged('text', { nodes: [1, 3], detail: 'two words', table: 't' }, 'user "a\nb"');
    expect(line.replace(/^\d{4}-\S+Z/, 'TIME')).toBe(
      'TIME WARN  user "a\\x0ab" node=2 nodes=[1,3] detail="two words" table=t\n',
    );
  });

  it('shows an error with its fields and its cause in text format', () => {
    const err = Object.assign(new Error('outer', { cause: new Error('inner') }), { code: 'E1' });
    expect(logged('text', { err }, 'failed')).toMatch(/failed node=2 code=E1\n {4}Error: outer\n.*Error: inner/s);
  });

  it.each(['json', 'text'] as const)('leaves out the command and the connection of an error in %s', (format) => {
    const err = Object.assign(new Error('refused'), { command: { args: ['hidden'] }, client: { password: 'hidden' } });
    const line = logged(format, { err }, 'failed');
    expect(line).toContain('refused');
    expect(line).not.toContain('hidden');
  });
});
