import pino from 'pino';

interface Entry {
  readonly time: string;
  readonly level: number;
  readonly msg?: string;
  readonly err?: { readonly stack?: unknown } | null;
}

/** Formats a JSON log line as human-readable text. An error's stack trace follows on indented lines. */
export function asText(line: string): string {
  const { time, level, msg = '', err, ...fields } = JSON.parse(line) as Entry;
  const stack = typeof err?.stack === 'string' ? err.stack.split('\n') : [];
  // Omit the error's type and message from the fields if there is a stack trace, which begins with both.
  const ofError = stack.length === 0 ? { err } : { ...err, type: undefined, message: undefined, stack: undefined };
  const details = [...Object.entries<unknown>(fields), ...Object.entries<unknown>(ofError)]
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => `${name}=${shown(value)}`);
  const head = [time, pino.levels.labels[level].toUpperCase().padEnd(5), msg, ...details].join(' ');
  return `${[head, ...stack].map(printable).join('\n    ')}\n`;
}

const shown = (value: unknown): string =>
  typeof value === 'string' && /^[^\s"=]+$/.test(value) ? value : JSON.stringify(value);

/**
 * Escapes control characters. Log messages contain names chosen by clients, which must not be able to forge a log line
 * or control a terminal.
 */
const printable = (text: string): string =>
  text.replaceAll(/\p{Cc}/gu, (character) => `\\x${character.charCodeAt(0).toString(16).padStart(2, '0')}`);
