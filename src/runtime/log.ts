import pino from 'pino';
import { LogOutput } from './log-output.ts';
import { asText } from './log-text.ts';

export type Logger = pino.Logger;

/** Libraries hang these on their errors: ioredis the command, which may be AUTH, and node-postgres the connection. */
const MAY_HOLD_SECRETS = ['err.command', 'err.client'];

/** One entry an event; `level` as pino's: trace, debug, info, warn, error, fatal, silent. */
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
