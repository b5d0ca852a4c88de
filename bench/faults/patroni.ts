import { chownSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { stringify } from 'yaml';
import { Child, tail } from '../../src/cli/dev/child.ts';
import { sendSignal } from '../../src/cli/dev/processes.ts';
import { runUser } from '../../src/cli/dev/run-user.ts';
import { freePort } from '../../test/support/free-ports.ts';
import { DEBIAN_BIN } from '../../test/support/programs.ts';
import type { SlowDisk } from '../../test/support/slow-disk.ts';
import { makeTempDir, removeTempDir } from '../../test/support/temp-dir.ts';
import { waitFor } from '../../test/support/wait-for.ts';
import type { Role, System } from './system.ts';

const HOST = '127.0.0.1';

interface Member {
  readonly name: string;
  readonly directory: string;
  readonly port: number;
  readonly api: string;
}

/** Patroni's default timeouts, with one synchronous standby. */
function configuration({ name, directory, port, api }: Member, etcd: string): object {
  const address = `${HOST}:${port}`;
  return {
    scope: 'bench',
    name,
    restapi: { listen: api, connect_address: api },
    etcd3: { host: etcd },
    watchdog: { mode: 'off' },
    bootstrap: { dcs: { synchronous_mode: true }, initdb: [{ auth: 'trust' }] },
    postgresql: {
      listen: address,
      connect_address: address,
      data_dir: join(directory, 'data'),
      bin_dir: DEBIAN_BIN,
      pgpass: join(directory, 'pgpass'),
      authentication: { superuser: { username: 'postgres' }, replication: { username: 'replicator' } },
      parameters: { unix_socket_directories: '' },
      basebackup: { checkpoint: 'fast' },
    },
  };
}

/** Returns the name of the member with the role, once all three run and one standby is synchronous. */
async function memberWith(role: Role, api: string): Promise<string | undefined> {
  const { members } = (await (await fetch(`http://${api}/cluster`)).json()) as {
    members: { name: string; role: string; state: string }[];
  };
  const running = members.filter(({ state }) => state === 'running' || state === 'streaming');
  const [leader, standby] = ['leader', 'sync_standby'].map((one) => running.find((member) => member.role === one));
  return running.length < 3 || standby === undefined ? undefined : (role === 'leader' ? leader : standby)?.name;
}

/** Starts three servers under Patroni. The follower is the synchronous standby. No fault affects the single etcd. */
export async function startPatroni(disk: SlowDisk, role: Role): Promise<System> {
  const [root, user] = [makeTempDir('patroni'), runUser()];
  const logFile = join(root, 'log');
  const children = new Map<string, Child>();
  const directoryFor = (name: string): string => {
    const directory = join(root, name);
    mkdirSync(directory, 0o700);
    if (user !== undefined) chownSync(directory, user.uid, user.gid);
    return directory;
  };
  const run = async (name: string, command: string, args: string[]): Promise<void> => {
    const env = { PATH: '/usr/bin:/bin', ...disk.env };
    children.set(name, await Child.spawn({ command, args, env, logFile, user }));
  };
  const stop = async (): Promise<void> => {
    for (const child of [...children.values()].reverse()) {
      sendSignal(child.ref, 'SIGTERM');
      await child.ended;
    }
    removeTempDir(root);
  };
  try {
    const [etcd, peer] = [`${HOST}:${await freePort()}`, `http://${HOST}:${await freePort()}`];
    await run('etcd', 'etcd', [
      ...['--data-dir', directoryFor('etcd'), '--initial-cluster', `default=${peer}`],
      ...['--listen-client-urls', `http://${etcd}`, '--advertise-client-urls', `http://${etcd}`],
      ...['--listen-peer-urls', peer, '--initial-advertise-peer-urls', peer],
    ]);
    await waitFor('etcd answers', async () => (await fetch(`http://${etcd}/health`)).ok);
    const members: Member[] = [];
    for (const name of ['one', 'two', 'three']) {
      const member = {
        name,
        directory: directoryFor(name),
        port: await freePort(),
        api: `${HOST}:${await freePort()}`,
      };
      const file = join(member.directory, 'patroni.yaml');
      writeFileSync(file, stringify(configuration(member, etcd), { version: '1.1' }));
      await run(name, 'patroni', [file]);
      members.push(member);
    }
    const victim = await waitFor('Patroni has a synchronous standby', () => memberWith(role, members[0].api), {
      timeoutMs: 120_000,
      everyMs: 500,
      describe: () => tail(logFile),
    });
    const directory = join(root, victim);
    // Patroni starts the postmaster so that it is not a descendant.
    const postmaster = parseInt(readFileSync(join(directory, 'data/postmaster.pid'), 'utf8'));
    const processes = [postmaster, children.get(victim)!.ref.pid];
    return { ports: members.map(({ port }) => port), victim: { directory, postmaster, processes }, stop };
  } catch (error) {
    await stop();
    throw error;
  }
}
