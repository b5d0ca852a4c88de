import { setTimeout as sleep } from 'node:timers/promises';
import { median } from '../latency.ts';
import { rate, repeated } from './clients.ts';
import { createItems, itemOf, UPDATE_ITEM, type SizeWorkload } from './workload.ts';

const CLIENTS = 18;
/** The number of blocks that one client runs, each on the next node. */
const SINGLE_BLOCKS = 15;
const PAUSE_MS = 30;

const SCHEMA = `${createItems('item', CLIENTS)}; ${createItems('watched', CLIENTS)};
CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS $$
  BEGIN PERFORM pg_notify('changes', NEW.id::text); RETURN NEW; END $$;
CREATE TRIGGER announce AFTER UPDATE ON watched FOR EACH ROW EXECUTE FUNCTION announce();
${createItems('parent', CLIENTS)};
CREATE TABLE child (id bigserial PRIMARY KEY, parent int REFERENCES parent DEFERRABLE INITIALLY DEFERRED)`;

const PLAIN = [UPDATE_ITEM];

/** The first block is a control: its ratios differ from 1 only by noise. */
const BLOCKS: Readonly<Record<string, readonly string[]>> = {
  'one UPDATE': PLAIN,
  savepoint: ['SAVEPOINT s', UPDATE_ITEM, 'RELEASE s'],
  'FOR UPDATE': ['SELECT * FROM item WHERE id = $1 FOR UPDATE', UPDATE_ITEM],
  'advisory lock': ['SELECT pg_advisory_xact_lock($1::int)', UPDATE_ITEM],
  'trigger that notifies': ['UPDATE watched SET n = n + 1 WHERE id = $1'],
  'serial key': ['INSERT INTO child (parent) VALUES ($1) RETURNING id'],
  'temporary table': ['CREATE TEMP TABLE scratch (n int) ON COMMIT DROP', UPDATE_ITEM],
};

interface Figures {
  readonly ms: number;
  readonly tps: number;
}

/** The blocks that applications send, each in turn with a block of one UPDATE. */
export const ordinary: SizeWorkload = async function* (clients, { seconds, repeats, warmUp }, { ports }) {
  const sessions = await clients.connectMany(CLIENTS);

  async function measure(statements: readonly string[], duration: number): Promise<Figures> {
    const blocks = sessions.map((client, at) => () => clients.block(client, statements, itemOf(at)));
    const times = await repeated(SINGLE_BLOCKS, async (turn) => sleep(PAUSE_MS, await blocks[turn % ports.length]()));
    return { ms: median(times), tps: await rate(duration, blocks) };
  }

  await sessions[0].query(SCHEMA);
  await measure(PLAIN, warmUp);
  yield ['block with', 'one client, ms', 'ratio', `${CLIENTS} clients, tps`, 'ratio'];
  for (const [name, statements] of Object.entries(BLOCKS)) {
    await measure(statements, seconds);
    const pairs = await repeated(repeats, async () => ({
      plain: await measure(PLAIN, seconds),
      own: await measure(statements, seconds),
    }));
    const compared = (figure: keyof Figures, digits: number): string[] => [
      median(pairs.map(({ own }) => own[figure])).toFixed(digits),
      median(pairs.map(({ own, plain }) => own[figure] / plain[figure])).toFixed(2),
    ];
    yield [name, ...compared('ms', 1), ...compared('tps', 0)];
  }
};
