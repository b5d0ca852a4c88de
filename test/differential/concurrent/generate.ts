import { Rng } from '../../sim/rng.ts';
import { SESSIONS, type Request } from '../program.ts';
import type { Client, Schedule, Statement, Step } from './schedule.ts';
import { KEYS, SCHEMAS, type Schema, type Template } from './schemas.ts';

const CLIENTS = ['A', 'B', 'C', 'D', 'E'];
const IMPORTED_ROWS = 200;

const insertsKey = ({ sql }: Template): boolean => sql.startsWith('INSERT INTO t ');

function inSomeProtocol(rng: Rng, sql: string, value: string): Request {
  const query = sql.replaceAll('$1', /^[\d.]+$/.test(value) ? value : `'${value}'`);
  const bound = { pipeline: [sql], values: [value] };
  return rng.pick<Request>([{ query }, { query }, bound, bound, { stepwise: query }]);
}

/**
 * Leaves out either the INSERTs that lock no existing row, or the statements that update a row. Such an INSERT does not
 * wait for another node's UPDATE that keeps the key: it gives at once the answer that one server gives after the wait.
 */
function templatesForKey(rng: Rng, templates: readonly Template[]): readonly Template[] {
  const updates = templates.filter(({ sql }) => sql.includes(' SET '));
  const inserts = templates.filter((one) => insertsKey(one) && !updates.includes(one));
  if (updates.length === 0 || inserts.length === 0) return templates;
  const omitted = rng.pick([updates, inserts]);
  return templates.filter((one) => !omitted.includes(one));
}

/**
 * Generates the schedule of a seed. Consecutive seeds use the schemas in turn. `without` names schemas and templates
 * that it must not use.
 *
 * Each session uses its keys once and in ascending order, so no subset of the steps can deadlock on one server.
 */
export function generate(seed: number, without: readonly string[] = []): { schema: Schema; schedule: Schedule } {
  const rng = new Rng(seed);
  const isWanted = ({ name }: { name: string }): boolean => !without.includes(name);
  const schemas = SCHEMAS.filter((one) => isWanted(one) && one.templates.some(isWanted));
  const schema = schemas[seed % schemas.length];
  const templates = schema.templates.filter(isWanted);
  const nodes = rng.shuffle([...SESSIONS]);
  const hotKey = rng.pick(KEYS.slice(0, templates.some(insertsKey) ? 3 : 2));
  // The first sessions are blocks that want the hot key. Three of them give a holder, and waiters on both other nodes.
  const rivals = rng.pick([1, 3, 3]);
  let lastImported = 100;
  const byKey = new Map(KEYS.map((key) => [key, templatesForKey(rng, templates)]));

  function statement(client: Client, key: number): Statement {
    const { sql, isOpaque = false } = rng.pick(byKey.get(key)!);
    const rows = (): string => Array.from({ length: IMPORTED_ROWS }, () => `(${++lastImported})`).join(', ');
    const request = inSomeProtocol(rng, sql.replace('$rows', rows), rng.pick(schema.spellings?.(key) ?? [`${key}`]));
    return { client, request, key: `${client.tenant ?? 'public'} ${key}`, isOpaque };
  }

  const [holder, ...others] = CLIENTS.map((name, at): Statement[] => {
    const isRival = at < rivals;
    const isBlock = isRival || rng.chance(0.7);
    const tenant = schema.tenants && rng.pick(schema.tenants);
    const client = { name, node: nodes[at % nodes.length], isBlock, role: schema.role, tenant };
    const certain = isRival || rng.chance(0.5) ? hotKey : rng.pick(KEYS);
    const steps = KEYS.filter((key) => key === certain || rng.chance(0.2)).map((key) => statement(client, key));
    const end = rng.chance(0.8) ? 'COMMIT' : 'ROLLBACK';
    return isBlock ? [...steps, { client, request: rng.chance(0.5) ? { query: end } : { pipeline: [end] } }] : steps;
  });
  const interleaved: Step[] = rng
    .shuffle(others.flatMap((steps) => steps.map(() => steps)))
    .map((steps) => steps.shift()!);
  // A few steps follow the pause, and so meet a holder that has become a long transaction.
  if (rng.chance(0.75)) interleaved.splice(interleaved.length - rng.below(4), 0, 'pause');
  return { schema, schedule: [...holder.slice(0, -1), ...interleaved, ...holder.slice(-1)] };
}
