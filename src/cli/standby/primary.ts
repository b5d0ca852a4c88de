// The part of `pgmm init` that concerns the server's streaming standbys.
import type { Config } from '../../config/schema.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { literal } from '../../runtime/sql-text.ts';
import { NODE_LIMITS } from '../../features/standby/limits.ts';
import { readSenders, setSynchronousNames, withoutWildcard } from '../../features/standby/senders.ts';
import type { MachineOptions } from '../init/options.ts';
import { examineServer } from '../init/server-settings.ts';
import type { Print } from '../progress.ts';
import { refusePatroni } from './settings.ts';

export interface PrimaryOptions extends MachineOptions {
  readonly nodes: string;
  readonly standbysPrepared?: true;
}

/** Prints the plan for the standbys. Throws if the new settings could pause their replay, or commits would hang. */
export async function preparePrimary(config: Config, options: PrimaryOptions, print: Print): Promise<void> {
  const { start, alterSystem = start, dryRun, standbysPrepared } = options;
  const alters = alterSystem === true && dryRun !== true;
  const senders = await inDatabase(config, config.postgres.database, async (client) => {
    await refusePatroni(client);
    return await readSenders(client);
  });
  if (senders.spare < 0) {
    const problem =
      `too few standbys are connected for synchronous_standby_names = ${literal(senders.names)}, so commits would ` +
      'wait: start them, or change that setting';
    // Otherwise this command neither commits nor plans for the standbys.
    if (start === true || senders.standbys.length > 0) throw new Error(problem);
    print(`warning: ${problem}`);
  }
  if (senders.standbys.length === 0) return;
  for (const { name, address, isCandidate } of senders.standbys)
    print(
      `${isCandidate ? 'synchronous ' : ''}standby "${name}" at ${address}: keeps streaming until "pgmm join" makes ` +
        'it a node, without a copy',
    );
  const { settings } = await examineServer(config, Number(options.nodes));
  const limits = settings
    .filter(({ name }) => NODE_LIMITS.includes(name))
    .map(({ name, statement }) => `${name}=${statement.replace(/\D/g, '')}`);
  if (standbysPrepared !== true && limits.length > 0) {
    const order =
      'the standbys need higher limits first, or their replay would pause. Run this on one after the other:\n' +
      `  sudo pgmm join --prepare ${limits.join(' ')} --start\nThen repeat this command with --standbys-prepared.`;
    if (alters) throw new Error(`PostgreSQL is unchanged: ${order}`);
    print(order);
  }
  const names = withoutWildcard(senders);
  if (names === senders.names) return;
  if (alters) await inDatabase(config, config.postgres.database, (client) => setSynchronousNames(client, names));
  print(`PostgreSQL: ${alters ? 'set' : 'to be set'}: ALTER SYSTEM SET synchronous_standby_names = ${literal(names)};`);
}
