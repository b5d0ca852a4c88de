import { editError, readErrorFields } from '../../wire/backend-messages.ts';

/** The proxy's functions, including its wrappers of built-in functions (catalog/sql/base/built-ins.sql). */
const OWN = /\bmultimaster\.\w+\(|\bpg_notify\(text,text\)|\bsetval\(regclass,bigint/;
const OWN_NAMES = ['multimaster.', 'pg_notify(text,text)', 'setval(regclass,'];
/** Matches a CONTEXT line that begins a stack frame, as opposed to one that continues a multi-line statement. */
const CALL = /^\S.*(?:"|\bfunction )/;

/**
 * Removes the proxy's functions, such as its event triggers, from the CONTEXT of an error. The client then sees the
 * same error as on a single server.
 */
export function withoutOwnCalls(message: Buffer): Buffer {
  if (!OWN_NAMES.some((name) => message.includes(name))) return message;
  return editError(message, (code, value) => (code === 'W' ? callsOfClient(value) : undefined));
}

/**
 * The C functions in PostgreSQL that emit DEBUG messages because of the proxy: when an event trigger fires, and when
 * the proxy's queries make a catalog cache grow.
 */
const PROXY_DEBUG_ROUTINES = /^(?:EventTriggerInvoke|RehashCatCache)/;
/** The routine in PostgreSQL's source that implements PL/pgSQL's RAISE. */
const RAISE = 'exec_stmt_raise';

/**
 * Whether a notice is a DEBUG message that PostgreSQL emits because of the proxy's own work. Each schema statement
 * causes about a dozen such messages. SQL that the proxy's functions run with EXECUTE counts as the client's work.
 *
 * `isInjected` is true if the running statement was sent by the proxy. Its LOG messages then count too.
 */
export function isOwnDebugging(notice: Buffer, isInjected: boolean): boolean {
  if (!notice.includes('VDEBUG\0') && !(isInjected && notice.includes('VLOG\0'))) return false;
  const { V: severity, R: routine = '', W: stack = '' } = readErrorFields(notice);
  if ((severity !== 'DEBUG' && severity !== 'LOG') || routine === RAISE) return false;
  if (isInjected || PROXY_DEBUG_ROUTINES.test(routine)) return true;
  return (
    stack
      .split('\n')
      .find((line) => OWN.test(line))
      ?.endsWith('EXECUTE') === false
  );
}

function callsOfClient(stack: string): string | null | undefined {
  const lines = stack.split('\n');
  const first = lines.findIndex((line) => OWN.test(line));
  if (first === -1) return undefined;
  const outer = lines.slice(lines.findLastIndex((line) => OWN.test(line)) + 1);
  const next = outer.findIndex((line) => CALL.test(line));
  const calls = [...lines.slice(0, first), ...(next === -1 ? [] : outer.slice(next))];
  return calls.length === 0 ? null : calls.join('\n');
}
