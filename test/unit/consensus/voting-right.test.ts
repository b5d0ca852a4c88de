/**
 * Tests voting rights in random runs. Messages are lost, repeated and delayed; voters crash before and after a decision
 * is durable, and lose their state. Voters must not found a new cluster while their states could belong to an existing
 * cluster.
 */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/consensus/core/random.ts';
import { VotingRight, type VoterState, type VotingRightMessage } from '../../../src/consensus/core/voting-right.ts';
import { nodeId, type NodeId } from '../../../src/runtime/ids.ts';

const fresh = (name: string): VoterState => ({ name, counts: false, founders: null });

class Voter {
  readonly id: NodeId;
  /** The voter's state on disk. */
  voterState: VoterState;
  votingRight: VotingRight;
  readonly #voters: readonly NodeId[];
  #memories = 1;

  constructor(id: number, voters: readonly NodeId[]) {
    this.id = nodeId(id);
    this.#voters = voters;
    this.voterState = fresh(`${id}.1`);
    this.votingRight = new VotingRight(this.id, voters, this.voterState);
  }

  restart(): void {
    this.votingRight = new VotingRight(this.id, this.#voters, this.voterState);
  }

  forget(): void {
    this.voterState = fresh(`${this.id}.${++this.#memories}`);
    this.restart();
  }
}

interface Packet {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly message: VotingRightMessage;
}

class Run {
  readonly prng: Prng;
  readonly voters: Voter[];
  /**
   * Every bare majority of voter states that had the voting right at the same time. Such a majority may have made a
   * decision that no other voter knows.
   */
  readonly #quorums: string[][] = [];
  #network: Packet[] = [];
  forgotten = 0;

  constructor(seed: number) {
    this.prng = new Prng(seed);
    const ids = Array.from({ length: 2 + this.prng.below(4) }, (_, i) => nodeId(i + 1));
    this.voters = ids.map((id) => new Voter(id, ids));
  }

  step(mayForget: boolean): void {
    const voter = this.voters[this.prng.below(this.voters.length)];
    const dice = this.prng.below(100);
    if (dice < 30) this.#ask(voter);
    else if (dice < 92) this.#deliver();
    else if (dice < 96) voter.restart();
    else if (mayForget && dice < 99) {
      voter.forget();
      this.forgotten++;
    }
  }

  #ask(voter: Voter): void {
    const { question } = voter.votingRight;
    if (question === undefined) return;
    for (const to of this.voters)
      if (to !== voter) this.#network.push({ from: voter.id, to: to.id, message: question });
  }

  #deliver(): void {
    if (this.#network.length === 0) return;
    const position = this.prng.below(3) > 0 ? 0 : this.prng.below(this.#network.length);
    const { from, to, message } = this.#network[position];
    const fate = this.prng.below(10);
    if (fate > 0) this.#network.splice(position, 1);
    if (fate > 1) this.#arrive(from, this.voters[to - 1], message);
    if (this.#network.length > 60) this.#network.splice(0, 30);
  }

  #arrive(from: NodeId, voter: Voter, message: VotingRightMessage): void {
    if (message.t === 'memories') {
      const answer = voter.votingRight.answer(from, message.known);
      if (answer !== undefined) this.#network.push({ from: voter.id, to: from, message: answer });
      return;
    }
    if (voter.votingRight.onAnswer(from, message) !== 'counts') return;
    // The voter may crash before its voting right is durable.
    if (this.prng.below(6) === 0) voter.restart();
    else this.#counts(voter);
  }

  #counts(voter: Voter): void {
    voter.voterState = voter.votingRight.memory;
    const now = this.voters
      .filter(({ voterState: memory }) => memory.counts)
      .map(({ voterState: memory }) => memory.name);
    for (const quorum of this.#quorumsOf(now)) {
      // While any voter state of an earlier majority survives, every later majority must intersect that majority.
      for (const before of this.#quorums) {
        const isForgotten = !before.some((name) => now.includes(name));
        const meet = quorum.some((name) => before.includes(name));
        expect(isForgotten || meet, `${before.join()} then ${quorum.join()}`).toBe(true);
      }
    }
    this.#quorums.push(...this.#quorumsOf(now));
  }

  #quorumsOf(names: readonly string[]): string[][] {
    const size = Math.floor(this.voters.length / 2) + 1;
    const subsets = Array.from({ length: 1 << names.length }, (_, bits) => names.filter((_, i) => (bits >> i) & 1));
    return subsets.filter(({ length }) => length === size);
  }

  /** Exchanges messages without further faults. */
  settle(): void {
    this.#network = [];
    for (let round = 0; round < 20; round++) {
      for (const voter of this.voters) this.#ask(voter);
      for (const { from, to, message } of this.#network.splice(0)) this.#arrive(from, this.voters[to - 1], message);
      for (const { from, to, message } of this.#network.splice(0)) this.#arrive(from, this.voters[to - 1], message);
    }
  }
}

test('the majority that gives a voter its voting right intersects that of every later voter', () => {
  let founded = 0;
  for (let seed = 1; seed <= 3000; seed++) {
    const run = new Run(seed);
    for (let i = 0; i < 400; i++) run.step(true);
    for (const { voterState: memory } of run.voters) if (memory.founders !== null) founded++;
  }
  expect(founded).toBeGreaterThan(500);
});

test('if no voter loses its state, all voters begin with the same list', () => {
  for (let seed = 1; seed <= 500; seed++) {
    const run = new Run(seed);
    for (let i = 0; i < 600; i++) run.step(false);
    run.settle();
    const lists = run.voters.map(({ voterState: memory }) => JSON.stringify(memory.founders));
    expect(new Set(lists).size, `seed ${seed}: ${lists.join(' ')}`).toBe(1);
    expect(run.voters.every(({ voterState: memory }) => memory.counts)).toBe(true);
  }
});

test('a voter that lost its state is distinguished from a founder, also by a voter without a voting right', () => {
  const ids = [1, 2, 3].map(nodeId);
  const [a, b, c] = ids.map((id) => new VotingRight(id, ids, fresh(`${id}.1`)));
  const ask = (who: VotingRight, from: NodeId, whom: VotingRight, to: NodeId) => {
    const known = (who.question as Extract<VotingRightMessage, { t: 'memories' }>).known;
    return who.onAnswer(to, whom.answer(from, known) as Extract<VotingRightMessage, { t: 'memory' }>);
  };
  // Node 1 founds the cluster with all three voters, but node 2 does not know that yet.
  for (let round = 0; round < 2; round++) {
    ask(a, ids[0], b, ids[1]);
    ask(a, ids[0], c, ids[2]);
  }
  expect(a.counts).toBe(true);
  const forgetful = new VotingRight(ids[2], ids, fresh('3.2'));
  for (let round = 0; round < 3; round++) {
    ask(forgetful, ids[2], a, ids[0]);
    ask(forgetful, ids[2], b, ids[1]);
    if (b.question !== undefined) ask(b, ids[1], forgetful, ids[2]);
  }
  expect(forgetful.counts).toBe(false);
  expect(b.counts).toBe(false);
  expect(forgetful.problem).toContain('has started without it');
  expect(ask(b, ids[1], a, ids[0])).toBe('counts');
  expect(forgetful.onVoterEntry('3.1')).toBe(false);
  expect(forgetful.onVoterEntry('3.2')).toBe(true);
  expect(forgetful.counts).toBe(true);
});

test('a sole voter gets its voting right without asking', () => {
  const one = new VotingRight(nodeId(1), [nodeId(1)], fresh('1.1'));
  expect(one.begin()).toBe(true);
  expect(one.counts).toBe(true);
});
