import { setTimeout as sleep } from 'node:timers/promises';
import { nextStep, nodesText, peersIn, type SecretProgress, type SecretState } from '../cluster/secrets/progress.ts';
import type { ReloadAnswer } from '../proxy/operations/reload.ts';
import type { Print } from './progress.ts';

const STATES: Readonly<Record<SecretState, string>> = {
  same: "accepts only this node's secret",
  both: 'accepts the new and the old secret',
  old: 'has only the old secret',
  other: 'is changing to a secret that this node lacks',
  unknown: 'has not reported its secrets',
  away: 'is not connected',
};

/** How often and at what interval in milliseconds to check whether the peers have retired the old secret too. */
const CHECKS = 20;
const CHECK_INTERVAL = 100;

/** Prints how far a change of the cluster's secret has come, and the next step. `ask` queries the running proxy. */
export async function printSecretProgress(ask: () => Promise<ReloadAnswer>, print: Print): Promise<void> {
  let progress = progressIn(await ask());
  for (let n = 0; n < CHECKS && !progress.isChanging && peersIn(progress, 'both').length > 0; n++) {
    await sleep(CHECK_INTERVAL);
    progress = progressIn(await ask());
  }
  print(`this node ${progress.isChanging ? STATES.both : 'accepts only its cluster.secret'}`);
  for (const { id, state } of progress.peers) print(`node ${id} ${STATES[state]}`);
  const [next, away] = [nextStep(progress), peersIn(progress, 'away')];
  if (next !== undefined) print(`Next: ${next}`);
  else if (away.length > 0) print(`To return, ${nodesText(away)} must have this node's cluster.secret.`);
  else print('Nothing is left to do.');
}

export function progressIn({ problems, secret }: ReloadAnswer): SecretProgress {
  if (secret === undefined || problems.length > 0) throw new Error(`nothing was changed: ${problems.join('\n')}`);
  return secret;
}
