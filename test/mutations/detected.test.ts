/** Some of the deliberate faults; `node test/sim/mutations-main.ts` tries all of them. */
import { expect, test } from 'vitest';
import { runMutation } from '../sim/mutate.ts';
import { MUTATIONS } from '../sim/mutations.ts';

const STEPS = 3000;

/** Each fault has a seed that detects it. A change of the simulator or the protocol can require other seeds. */
const SAMPLE: readonly (readonly [name: string, rule: string, seed: number])[] = [
  ['votes before PREPARE is durable', 'I4', 1],
  ['commits what is prepared, in any order', 'I3|I7', 1],
  ['claims what a snapshot hides', 'I7', 1],
  ['writes before it has what precedes its admission', 'lost update', 109],
  ['aborts a transaction with table locks like any other', 'starvation', 67],
  ['blames members for what they have not heard of', 'blame', 15],
  ['the only member proposes what is not decoded', 'decoded', 1],
  ['upgrades the log before all nodes can read it', 'readable log', 7],
  ['commits overlapping schema changes while a node is absent', 'schema order', 67],
  ['the only member commits a schema change that began before another', 'schema order', 3280],
  ['admits transactions after the slice', 'lease starvation', 1],
  ['hands the lease over without stand-ins', 'lease', 1],
  ['finds no deadlock between nodes', 'liveness', 1],
  ['keeps the stand-ins of a dead node', 'liveness', 3],
  ['hands the lease over while a migration is in a lock queue', 'migration', 1],
  ['keeps the migration of a dead node pending', 'liveness', 1],
  ['lets statements on two nodes wait for one stand-in', 'lease', 13],
  ['steps back without waiting for the blocker', 'scopes', 2],
  ['waits for the end of a blocker that has released the row', 'liveness', 5],
  ['gives up a new key for stand-ins', 'lease', 2],
  ['grants a scope between two rounds although another node holds it', 'lease', 6],
  ['hands the lease over while tickets run', 'assertion: lease invariant violated', 1],
  ['keeps a granted request open', 'assertion: lease invariant violated', 2],
  ['relies on stand-ins from before a grant', 'assertion: lease invariant violated', 2],
  ['lets a later entry block an earlier one in catch-up', 'catch-up', 36],
  ['salvages without naming what is in doubt', 'salvage', 1],
  ['counts the vote of a removed node', 'liveness', 4],
  ['keeps the vote of a node that resigns', 'liveness', 32],
  ['believes the voters of its file', 'one log|durable decision', 8],
  ['excludes every member when one has stopped', 'blame', 4],
  ['admits a node that is still slow', 'health', 5],
  ['admits a node whose link is still down', 'health', 20],
  ['excludes slow nodes down to one copy', 'copies', 2],
  ['excludes a silent node early down to one copy', 'copies', 143],
  ['a slow leader keeps the leadership', 'health', 8],
  ['a leader outside the connected majority keeps the leadership', 'health', 125],
  ['records a setting that only a majority has', 'settings', 8],
  ['does not report its settings to a restarted peer', 'liveness', 24],
  ['admits a node that cannot apply a setting', 'settings', 8],
  ['leaves for a shortage that all share', 'shortage', 8],
  ['returns during a shortage', 'shortage', 8],
  ['excludes a node whose proof is valid', 'freshness', 14],
  ['relies on a proof that has ended', 'freshness', 11],
  ['keeps a revoked proof', 'freshness', 8],
  ['forgets the proofs of the previous leader', 'freshness', 20],
  ['notifies when one other member has committed', 'freshness', 1],
  ['does not wait for a commit that it has voted for', 'read order', 12],
  ['does not wait for its own commit after one promise', 'read order', 12],
  ['commits before the origin although clients have come', 'read order', 12],
  ['shows a new client what it has committed before the origin', 'read order', 12],
  ['keeps its roles from the main writer', 'main writer', 11],
  ['takes a simple majority for the main writer', 'main writer', 11],
  ['appends an UNLOCK without its COMMIT', 'advisory locks', 139],
  ['answers a release before its UNLOCK is in the log', 'advisory locks', 9],
  ['overlaps a group that it never announces', 'liveness', 73],
  ['admits a follower', 'follower', 16],
  ['a follower dates its data by the arrival of the read index', 'lag', 62],
  ['a follower serves reads before it has committed the read index', 'lag', 16],
  ['a follower cancels a report at once', 'replay delay', 16],
  ['a follower never cancels a report', 'liveness', 16],
  ['a follower commits out of order', 'prefix', 16],
  ['commits overlapping schema changes that a follower must repeat', 'schema order', 16],
  ['replays changes whose CRC differs', 'equal data', 6],
  ['replays changes that have lost their checksum', 'equal data', 6],
];

test.for(SAMPLE)('%s: detected as %s', async ([name, rule, seed]) => {
  const mutation = MUTATIONS.find((one) => one.name === name);
  if (mutation === undefined) throw new Error(`no mutation is named "${name}"`);
  const wanted = new RegExp(`^(?:${rule})$`);
  const search = `node test/sim/mutations-main.ts --steps ${STEPS} --only "${name}" --rule "${rule}"`;
  const verdict = await runMutation(mutation, seed, STEPS, wanted, seed);
  expect(verdict.rule ?? 'no violation', `seed ${seed} misses the fault; find another with: ${search}`).toMatch(wanted);
});
