import pino from 'pino';
import { LogOutput } from './log-output.ts';
import { asText } from './log-text.ts';

export type Logger = pino.Logger;

/**
 * Error properties that are removed from the log because they can contain a password. ioredis attaches the failed
 * command, which can be AUTH, and node-postgres attaches the connection.
 */
const MAY_HOLD_SECRETS = ['err.command', 'err.client'];

/**
 * Creates a logger that writes to standard error by default. `level` is a pino level: trace, debug, info, warn, error,
 * fatal or silent.
 */
export function createLogger(
  level: string,
  node?: number,
  format: 'json' | 'text' = 'json',
  destination?: pino.DestinationStream,
): Logger {
  const output =
    destination ?? new LogOutput(2, (lines, err) => log.warn({ err, lines }, 'some log lines were dropped'));
  const log: Logger = pino(
    {
      level,
      base: node === undefined ? {} : { node },
      timestamp: pino.stdTimeFunctions.isoTime,
      redact: { paths: MAY_HOLD_SECRETS, remove: true },
    },
    format === 'json' ? output : { write: (line) => output.write(asText(line)) },
  );
  return log;
}
