import { editError, readErrorFields } from '../../wire/backend-messages.ts';

/** The proxy's functions, including its wrappers of built-in functions (catalog/sql/base/built-ins.sql). */
const OWN = /\bmultimaster\.\w+\(|\bpg_notify\(text,text\)|\bsetval\(regclass,bigint/;
const OWN_NAMES = ['multimaster.', 'pg_notify(text,text)', 'setval(regclass,'];
/** Where the next call begins: a statement of several lines may come before it. */
const CALL = /^\S.*(?:"|\bfunction )/;

/**
 * An error as one server would have it: without the calls in its CONTEXT that the client has not made, such as those of
 * event triggers.
 */
export function withoutOwnCalls(message: Buffer): Buffer {
  if (!OWN_NAMES.some((name) => message.includes(name))) return message;
  return editError(message, (code, value) => (code === 'W' ? callsOfClient(value) : undefined));
}

/**
 * In PostgreSQL's source: what tells of each event trigger that fires, and of caches that the proxy's queries have
 * filled.
 */
const TELLS_OF_OWN = /^(?:EventTriggerInvoke|RehashCatCache)/;
/** The same of PL/pgSQL's RAISE. */
const RAISE = 'exec_stmt_raise';

/**
 * Whether a notice is one of PostgreSQL's DEBUG messages about what the proxy does in the session: of those there are a
 * dozen for each schema statement. What its functions EXECUTE is the client's. `isInjected`: no statement of the
 * client's runs.
 */
export function isOwnDebugging(notice: Buffer, isInjected: boolean): boolean {
  if (!notice.includes('VDEBUG\0')) return false;
  const { V: severity, R: routine = '', W: stack = '' }: Partial<Record<string, string>> = readErrorFields(notice);
  if (severity !== 'DEBUG' || routine === RAISE) return false;
  if (isInjected || TELLS_OF_OWN.test(routine)) return true;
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
  const behind = lines.slice(lines.findLastIndex((line) => OWN.test(line)) + 1);
  const next = behind.findIndex((line) => CALL.test(line));
  const calls = [...lines.slice(0, first), ...(next === -1 ? [] : behind.slice(next))];
  return calls.length === 0 ? null : calls.join('\n');
}
