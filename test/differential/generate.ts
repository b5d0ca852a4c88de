import { Rng } from '../sim/rng.ts';
import { ACTIONS, type Action } from './features.ts';
import { SESSIONS, type Program, type Request, type Step } from './program.ts';
import { AUTOCOMMIT, CALLERS, FRAMES, PROTOCOLS, type Call } from './ways.ts';

const MOST_TRANSACTIONS = 4;
const MOST_ACTIONS = 3;

/**
 * Makes the program of a seed. `without` names features, callers and frames that it must not use, and `also` has
 * actions that every program may use.
 */
export function generate(seed: number, without: readonly string[] = [], also: readonly Action[] = []): Program {
  const rng = new Rng(seed);
  // Limiting a program to a few features makes them interact more often.
  const features = rng.shuffle([...new Set(ACTIONS.map(({ feature }) => feature))].filter(isWanted)).slice(0, 3);
  const actions = [
    ...ACTIONS.filter(({ feature }) => features.includes(feature)),
    ...also.filter(({ feature }) => isWanted(feature)),
  ];
  const callers = CALLERS.filter(({ name }) => isWanted(name));
  const frames = FRAMES.filter(({ name }) => isWanted(name));
  const mainSession = rng.pick(SESSIONS);
  let last = 10;

  function isWanted(name: string): boolean {
    return !without.includes(name);
  }

  const someSession = (): number => (rng.chance(0.7) ? mainSession : rng.pick(SESSIONS));
  const times = <T>(most: number, make: () => T): T[] => Array.from({ length: 1 + rng.below(most) }, make);

  function call(action: Action): Call {
    const n = ++last;
    const statements = action.statements(n);
    if (action.isTopLevel === true || rng.chance(0.4)) return { calls: statements };
    const body = statements.map((sql) => `${sql.replace(/^SELECT/, 'PERFORM')};`).join(' ');
    // A refusal must reach the client. If the handler hid it, it would look like a defect.
    const handled = `BEGIN ${body} EXCEPTION WHEN feature_not_supported THEN RAISE; WHEN others THEN NULL; END;`;
    return rng.pick(callers).make(n, `BEGIN ${rng.chance(0.4) ? handled : body}`);
  }

  function transaction(): Step[] {
    const session = someSession();
    const calls = times(MOST_ACTIONS, () => call(rng.pick(actions)));
    const { begin, end, finish } = rng.chance(0.5) ? AUTOCOMMIT : rng.pick(frames);
    const step = (request: Request): Step => ({ session, requests: [request] });
    const defined = (all: readonly string[] = []): Step[] =>
      all.map((query) => ({ session: someSession(), requests: [{ query }] }));
    const steps = inProtocol([...begin, ...calls.flatMap((one) => one.calls), ...end], rng.pick(PROTOCOLS)).map(step);
    if (finish !== undefined) steps.push({ session, requests: [...steps.pop()!.requests, { query: finish }] });
    const before = calls.flatMap(({ define, own = [], redefine }) => [
      ...defined(define),
      ...own.map(step),
      ...defined(redefine),
    ]);
    return [...before, ...steps];
  }

  return times(MOST_TRANSACTIONS, transaction).flat();
}

/**
 * Converts each sequence of plain statements to requests of the protocol. Parts that are already requests stay
 * unchanged.
 */
function inProtocol(parts: readonly (string | Request)[], protocol: (typeof PROTOCOLS)[number]): Request[] {
  const at = parts.findIndex((part) => typeof part !== 'string');
  const statements = (at < 0 ? parts : parts.slice(0, at)) as string[];
  const first = statements.length === 0 ? [] : protocol(statements);
  return at < 0 ? first : [...first, parts[at] as Request, ...inProtocol(parts.slice(at + 1), protocol)];
}
