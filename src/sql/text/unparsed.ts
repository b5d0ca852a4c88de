import { split } from './split.ts';

/** Matches the first word of a transaction control statement. PREPARE is included for PREPARE TRANSACTION. */
const CONTROL = /^(?:begin|start|commit|end|rollback|abort|savepoint|release|prepare)\b/i;

/** Whether a text that the proxy's parser rejects may control transactions, if a later PostgreSQL accepts it. */
export function mayControl(text: Buffer): boolean {
  const pieces = split(text, 0, text.length);
  const first = pieces.next();
  const start = first.done === true ? 0 : first.value.start;
  return CONTROL.test(text.toString('latin1', start, start + 16)) || pieces.next().done !== true;
}
