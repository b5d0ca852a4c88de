// Makes a streaming standby of a node's server a node itself (docs/internals/recovery.md).
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import type { Welcome } from '../../features/join/welcome.ts';
import { IdentityFile, newIdentity } from '../../cluster/identity/identity.ts';
import { firstDatabase } from '../../config/databases.ts';
import type { Config } from '../../config/schema.ts';
import { adoptLocked } from '../../proxy/operations/adopt.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { readPostgresIdentity, type FoundPostgres } from '../../replication/postgres-identity.ts';
import { lockDirectory } from '../../runtime/directory-lock.ts';
import { removeDurably, replaceDurably } from '../../runtime/durable-file.ts';
import { parseLsn } from '../../runtime/ids.ts';
import { readStateFile } from '../../runtime/state-file.ts';
import { stopWaitingForStandbys } from '../../features/standby/senders.ts';
import { STANDBY_SERVICE, type StandbyService } from '../../features/standby/service.ts';
import { poll } from '../dev/poll.ts';
import type { MachineOptions } from '../init/options.ts';
import { openPeerService } from '../node-service.ts';
import type { Print } from '../progress.ts';
import { awaitReplay, readReceiver, type Receiver } from './receiver.ts';
import { prepareStandby, STANDBYS_PAGE } from './settings.ts';
import { PROMOTION, PROMOTION_FILE, type Promotion } from './promotion-file.ts';

type Operations = StandbyService['operations'];

export function refuseForeignStandby({ systemIdentifier }: Receiver, { server }: Welcome): void {
  if (server?.systemIdentifier === systemIdentifier) return;
  throw new Error(
    server === undefined
      ? 'this server is a standby, which cannot join through a witness'
      : "this server is a standby, but not of the member's server: name the node of its primary with --member",
  );
}

const readMark = async (config: Config): Promise<FoundPostgres['mark']> =>
  (await inDatabase(config, firstDatabase(config), readPostgresIdentity)).mark;

/** Prints the plan, and prepares the standby without any effect on the cluster. Returns whether it can be promoted. */
export async function planPromotion(
  config: Config,
  member: Welcome | undefined,
  options: MachineOptions,
  print: Print,
): Promise<boolean> {
  if (new IdentityFile(config.dataDir).current !== undefined)
    throw new Error(
      `this server is a standby, but ${config.dataDir} has the decision log of a node: see ${STANDBYS_PAGE}`,
    );
  print(`this server is a standby, and becomes node ${config.node} without a copy:`);
  print(
    "1. It gets the primary's limits, and stops archiving, so that its timeline stays out of the primary's archive.",
  );
  print("2. It replays up to the primary's current WAL position.");
  print('3. The primary stops waiting for synchronous standbys, if too few would remain.');
  print('4. It is promoted, and its slot on the primary is dropped.');
  print('5. Its proxy fetches the later commits from the cluster.');
  const isReady = await prepareStandby(config, member?.server?.limits ?? {}, { archive_mode: 'off' }, options, print);
  if (options.dryRun === true) return false;
  if ((options.start ?? options.alterSystem) !== true) {
    print('\nNext: run this command again with --start or --alter-system');
    return false;
  }
  if (!isReady) throw new Error('restart PostgreSQL, and run this command again');
  const { name } = config.cluster;
  const hasMark = async (): Promise<boolean> => (await readMark(config))?.cluster === name;
  await awaitReplay(config, `the start of cluster "${name}"`, hasMark, print);
  return true;
}

/** Promotes the standby, and adopts its data. The other nodes must know this node. A second call resumes the work. */
export async function promote(config: Config, print: Print): Promise<void> {
  const { dataDir, postgres, cluster, node } = config;
  mkdirSync(dataDir, { recursive: true, mode: 0o700 });
  const [file, release] = [join(dataDir, PROMOTION_FILE), lockDirectory(dataDir)];
  try {
    if ((await readReceiver(config)).isStandby) {
      await replaceDurably(file, JSON.stringify(await catchUpWithPrimary(config, print)));
      await inDatabase(config, postgres.database, async (client) => {
        for (const line of await stopWaitingForStandbys(client)) print(`here, ${line}`);
        const { rowCount } = await client.ask('SELECT WHERE pg_catalog.pg_promote(true, 600)');
        if (rowCount === 0) throw new Error('the promotion has not finished yet: run this command again');
      });
      print('the standby is promoted');
    }
    const promotion = readStateFile(file, PROMOTION);
    if (promotion === undefined) throw new Error('another program has promoted this standby, so it may lack commits');
    const identity = new IdentityFile(dataDir);
    if (identity.current === undefined) await identity.save(newIdentity(cluster.name, node));
    await adoptLocked(config, false);
    const { primary, slot } = promotion;
    if (slot !== null) {
      const drop = (): Promise<boolean> => ask(config, primary, 'dropSlot', slot);
      await poll(`node ${primary} drops slot ${slot}`, drop, { timeoutMs: 90_000, everyMs: 500 });
      print(`node ${primary} has dropped slot ${slot}`);
    }
    await removeDurably(file);
  } finally {
    release();
  }
}

/** Proves that the standby has every commit that the decision log cannot supply. */
async function catchUpWithPrimary(config: Config, print: Print): Promise<Promotion> {
  const { node: primary, log } = (await readMark(config))!;
  const position = await ask(config, primary, 'position', null);
  const { lsn, timeline, standbys } = position;
  const isOnTimeline = (one: Receiver): boolean => one.timeline === timeline && position.log === log;
  const isOver = (one: Receiver): boolean => !isOnTimeline(one) || parseLsn(one.replayed) >= parseLsn(lsn);
  const receiver = await awaitReplay(config, `up to ${lsn}`, isOver, print);
  if (!isOnTimeline(receiver))
    throw new Error(
      `this standby was not promoted, because it does not follow timeline ${timeline} of node ${primary}`,
    );
  print(`the standby has replayed ${receiver.replayed} on timeline ${timeline}, and node ${primary} was at ${lsn}`);
  for (const line of await ask(config, primary, 'release', receiver.name ?? '')) print(`on node ${primary}, ${line}`);
  // The slot of a cascading standby is on another server.
  const own = standbys.find(({ name, slot }) => name === receiver.name && slot === receiver.slot);
  return { primary, slot: own?.slot ?? null };
}

async function ask<Name extends keyof Operations>(
  config: Config,
  node: number,
  name: Name,
  input: Parameters<Operations[Name]>[0],
): Promise<Awaited<ReturnType<Operations[Name]>>> {
  const service = await openPeerService(config, node, STANDBY_SERVICE);
  return (await service.call(name, input).finally(() => service.close())) as Awaited<ReturnType<Operations[Name]>>;
}
