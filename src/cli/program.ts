import { resolve } from 'node:path';
import { Command } from 'commander';
import { useConfigFile } from '../runtime/command-text.ts';
import { describeBuild } from '../cluster/build.ts';

type Loaders = Readonly<Record<string, () => Promise<Command>>>;

/** The functions that load each command, grouped under the headings of `pgmm --help`. */
const GROUPS: Readonly<Record<string, Loaders>> = {
  'Setting up:': {
    init: async () => (await import('./init.ts')).initCommand(),
    join: async () => (await import('./join.ts')).joinCommand(),
    check: async () => (await import('./check.ts')).checkCommand(),
    import: async () => (await import('./import.ts')).importCommand(),
    token: async () => (await import('./token.ts')).tokenCommand(),
    completion: async () => (await import('./completion.ts')).completionCommand(),
  },
  'Operating:': {
    run: async () => (await import('./run.ts')).runCommand(),
    router: async () => (await import('./router.ts')).routerCommand(),
    status: async () => (await import('./status.ts')).statusCommand(),
    reload: async () => (await import('./reload.ts')).reloadCommand(),
    restart: async () => (await import('./restart.ts')).restartCommand(),
    secret: async () => (await import('./secret.ts')).secretCommand(),
    maintenance: async () => (await import('./maintenance.ts')).maintenanceCommand(),
    verify: async () => (await import('./verify.ts')).verifyCommand(),
    backup: async () => (await import('./backup.ts')).backupCommand(),
  },
  'Changing nodes:': {
    nodes: async () => (await import('./nodes.ts')).nodesCommand(),
    replace: async () => (await import('./join.ts')).replaceCommand(),
    leave: async () => (await import('./leave.ts')).leaveCommand(),
  },
  'Recovering:': {
    repair: async () => (await import('./repair.ts')).repairCommand(),
    reclone: async () => (await import('./reclone.ts')).recloneCommand(),
    adopt: async () => (await import('./adopt.ts')).adoptCommand(),
    'confirm-log': async () => (await import('./confirm-log.ts')).confirmLogCommand(),
    'force-quorum': async () => (await import('./force-quorum.ts')).forceQuorumCommand(),
    restore: async () => (await import('./restore.ts')).restoreCommand(),
  },
  'Trying out:': { dev: async () => (await import('./dev.ts')).devCommand() },
};

/** Builds the `pgmm` program. If `name` is a command, only that command is loaded, which saves time. */
export async function loadProgram(name = ''): Promise<Command> {
  const program = new Command('pgmm')
    .description('make ordinary PostgreSQL servers one database that is writable on every node')
    .version(describeBuild())
    .hook('preAction', (_, command) => {
      const { config } = command.opts<{ config?: string }>();
      if (config !== undefined) useConfigFile(resolve(config));
    });
  if (name === '--version' || name === '-V') return program;
  // `pgmm completion` needs the options of all commands.
  const loadsOne = name !== 'completion' && Object.values(GROUPS).some((commands) => Object.hasOwn(commands, name));
  for (const [group, commands] of Object.entries(GROUPS))
    for (const [one, load] of Object.entries(commands))
      if (!loadsOne || one === name) program.addCommand((await load()).helpGroup(group));
  return program;
}
