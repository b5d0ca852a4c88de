// Runs the router's core between a client and models of nodes. A lost node keeps running, and gets late messages.
import assert from 'node:assert/strict';
import { expect, it } from 'vitest';
import { Conversation } from '../../src/router/core/conversation.ts';
import type { Repetition } from '../../src/router/core/plan.ts';
import { commandComplete, errorResponse, message, readyForQuery, textRow } from '../../src/wire/backend-messages.ts';
import { asPiece } from '../../src/wire/message-splitter.ts';
import { ACKNOWLEDGMENT, NODE_LOST, routerMessage } from '../../src/wire/router-messages.ts';
import { send } from '../postgres/session/session-raw.ts';
import { RUN_SEED } from '../support/seed.ts';
import { Rng } from './rng.ts';

const FAULTS = [
  'commits without acknowledgment',
  'answers aborted too early',
  'forgets the failed block',
  'loses a cancel request',
  'does not report a lock',
  'hides the locks of a write',
] as const;
type Fault = (typeof FAULTS)[number];

const emptyMessages = (types: string) => [...Buffer.from(types)].map((type) => message(type, Buffer.alloc(0)));
/** The answers to the router's check of a repeated block. */
const [MAY_CONTINUE, MUST_FAIL] = ['312C33', '312DC33'].map((types) => [...emptyMessages(types), readyForQuery('T')]);
const CONNECTION = { parameters: new Map<string, string>() };

interface Cluster {
  readonly rng: Rng;
  readonly fault: Fault | undefined;
  readonly repeats: Repetition;
  readonly rows: string[];
  /** The outcome by gid, or undefined while the commit is in progress. */
  readonly outcomes: (boolean | undefined)[];
  /** The messages with rows that a node has produced under a lock, and the node that has committed each row. */
  readonly guarded: Map<Buffer, { readonly row: string; readonly node: Node }>;
  readonly origins: Map<string, Node>;
}

/** Knows BEGIN and COMMIT. Any other text inserts itself, with a random suffix if it ends in ?, and returns that. */
class Node {
  readonly input: Buffer[] = [];
  readonly output: Buffer[] = [];
  block: string[] | 'failed' | undefined;
  #holdsLock = false;
  #isAskedForLocks = false;
  #commit: { gid: number; rows: string[]; reply: Buffer[] } | undefined;
  readonly #cluster: Cluster;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  step(): void {
    const { fault, rows, outcomes } = this.#cluster;
    const at = this.input.indexOf(ACKNOWLEDGMENT);
    if (at >= 0) this.input.splice(at, 1);
    // The client sends only Query messages. The others ask whether the block has a snapshot or locks.
    const type = this.input.at(0)?.[0] ?? 0x51;
    if (this.#commit === undefined && type !== 0x51) {
      this.#isAskedForLocks ||= this.input[0].includes('virtualxid') && fault !== 'hides the locks of a write';
      this.input.shift();
      const mustFail = this.#isAskedForLocks && this.block?.length !== 0;
      return void this.output.push(...(type !== 0x53 ? [] : mustFail ? MUST_FAIL : MAY_CONTINUE));
    }
    if (this.#commit === undefined) return this.#run(this.input.shift()?.toString('utf8', 5).slice(0, -1));
    if (at < 0 && fault !== 'commits without acknowledgment') return;
    rows.push(...this.#commit.rows);
    for (const row of this.#commit.rows) this.#cluster.origins.set(row, this);
    outcomes[this.#commit.gid] = true;
    this.output.push(...this.#commit.reply, readyForQuery('I'));
    this.#commit = undefined;
  }

  die(): void {
    if (this.#commit !== undefined) this.#cluster.outcomes[this.#commit.gid] = false;
  }

  /** Beside its row lock, a write can take an advisory lock in one run and not in another, as a trigger does. */
  #mayLock(row: string, message: Buffer): void {
    const { rng, fault, guarded, repeats } = this.#cluster;
    if (!this.#holdsLock && rng.chance(0.15)) {
      this.#holdsLock = true;
      if (fault !== 'does not report a lock') this.output.push(routerMessage({ t: 'hazard', hazard: 'lock' }));
    }
    if (this.#holdsLock || repeats !== 'writes') guarded.set(message, { row, node: this });
  }

  #run(sql: string | undefined): void {
    if (sql === undefined) return;
    const block = sql === 'BEGIN' ? [] : this.block;
    this.block = sql === 'COMMIT' ? undefined : block;
    if (block === 'failed')
      return void this.output.push(errorResponse(NODE_LOST), readyForQuery(this.block ? 'E' : 'I'));
    const rows = /^\d/.test(sql) ? [sql.replace('?', `.${this.#cluster.rng.below(2)}`)] : [];
    // Some rows are too long for the router to withhold.
    const long = (row: string) => textRow('', row.padEnd(parseInt(row) % 3 === 0 ? 9000 : 0)).row;
    const reply = [...rows.map(long), commandComplete(sql)];
    block?.push(...rows);
    if (sql === 'BEGIN') this.#holdsLock = false;
    if (block !== undefined && rows.length > 0) this.#mayLock(rows[0], reply[0]);
    if (this.block !== undefined) return void this.output.push(...reply, readyForQuery('T'));
    const gid = this.#cluster.outcomes.push(undefined) - 1;
    this.#commit = { gid, reply, rows: block ?? rows };
    this.output.push(routerMessage({ t: 'commit', gid: String(gid), reply: Buffer.concat(reply).toString('base64') }));
  }
}

/** Returns the rows of the transactions that the replies report as committed. */
function acknowledgedIn(replies: readonly Buffer[]): string[] {
  const rows: string[] = [];
  let open: string[] | undefined = [];
  for (const reply of replies) {
    if (reply[0] === 0x44) open?.push(reply.toString('utf8', 11).trim());
    else if (reply[0] === 0x45) open = undefined;
    else if (reply.equals(readyForQuery('I'))) {
      rows.push(...(open ?? []));
      open = [];
    }
  }
  return rows;
}

/** Returns the plans of the moves. Throws unless exactly the acknowledged rows are committed, once and in order. */
function simulate(seed: number, fault?: Fault): string[] {
  const rng = new Rng(seed);
  const repeats = rng.pick<Repetition>(['nothing', 'unlocked', 'unlocked', 'writes', 'writes']);
  const cluster: Cluster = { rng, fault, repeats, rows: [], outcomes: [], guarded: new Map(), origins: new Map() };
  const insert = (n: number) => `${n}${rng.pick(['', '', '?'])}`;
  const script = Array.from({ length: 12 }, (_, n) =>
    rng.chance(0.5) ? insert(2 * n) : ['BEGIN', insert(2 * n), insert(2 * n + 1), 'COMMIT'],
  ).flat();
  const options = { repeats, repeatBytes: rng.pick([5000, 1e6]) };
  const core = new Conversation(options, CONNECTION.parameters, { settings: {}, parsed: [], commands: [] });
  const [depth, plans] = [rng.pick([1, 1, 4]), [] as string[]];
  const [toClient, toNode]: Buffer[][] = [[], []];
  const answered = () => {
    toClient.push(...core.takeForClient());
    return toClient.filter(([type]) => type === 0x5a).length;
  };
  const lost: Node[] = [];
  const cancelled: string[] = [];
  let node: Node | undefined = new Node(cluster);
  for (let steps = 0, sent = 0; answered() < script.length && plans.at(-1) !== 'end'; steps++) {
    assert(steps < 100_000, `seed ${seed} makes no progress`);
    if (sent < Math.min(script.length, answered() + depth)) core.fromClient([asPiece(send.query(script[sent++]))]);
    if (lost.length > 0 && rng.chance(0.2)) rng.pick(lost).step();
    if (rng.chance(0.05)) lost.shift()?.die();
    if (node !== undefined) {
      toNode.push(...core.takeForNode());
      node.input.push(...toNode.splice(0, rng.below(3)));
      if (rng.chance(0.5)) node.step();
      core.fromNode(node.output.splice(0, rng.below(3)).map(asPiece));
      if (rng.chance(0.02)) core.lose();
      if (core.interruption !== undefined) node = void lost.push(node);
    } else if (core.commitInDoubt !== undefined) {
      const outcome = cluster.outcomes[Number(core.commitInDoubt)];
      if (outcome !== undefined || fault === 'answers aborted too early') core.resolve(outcome === true);
    } else {
      const { plan } = core;
      plans.push(plan.type);
      if (plan.type === 'end') continue;
      core.statementsFor(plan);
      node = new Node(cluster);
      if (plan.type === 'fail' && plan.isInBlock) node.block = fault === 'forgets the failed block' ? [] : 'failed';
      toNode.length = 0;
      // A cancel request can arrive while the router logs in.
      const running = plan.type === 'repeat' && depth === 1 && sent > answered() ? script[sent - 1] : '';
      if (/^\d+$/.test(running) && rng.chance(0.3)) {
        cancelled.push(running);
        if (fault !== 'loses a cancel request') core.cancel();
      }
      core.attach(plan, CONNECTION);
    }
  }
  assert.deepEqual(cluster.rows, acknowledgedIn(toClient), `seed ${seed}: other rows were committed`);
  assert(
    !cancelled.some((row) => cluster.rows.includes(row)),
    `seed ${seed}: other rows were committed, after a cancel`,
  );
  for (const { row, node } of toClient.flatMap((reply) => cluster.guarded.get(reply) ?? []))
    assert((cluster.origins.get(row) ?? node) === node, `seed ${seed}: other rows were committed, after a lost lock`);
  return plans;
}

const SEEDS = Array.from({ length: 1000 }, (_, i) => 1000 * RUN_SEED + i);

it(`a routed client learns exactly which transactions have committed, from seed ${SEEDS[0]}`, () => {
  expect(new Set(SEEDS.flatMap((seed) => simulate(seed)))).toEqual(new Set(['repeat', 'fail', 'end']));
});

it.each(FAULTS)('the simulation catches a node or router that %s', (fault) => {
  expect(() => SEEDS.map((seed) => simulate(seed, fault))).toThrow('other rows were committed');
});
