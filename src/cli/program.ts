import { Command } from 'commander';

/** Each command with the function that loads it, in the order of the help. */
const COMMANDS = new Map<string, () => Promise<Command>>([
  ['init', async () => (await import('./init.ts')).initCommand()],
  ['join', async () => (await import('./join.ts')).joinCommand()],
  ['replace', async () => (await import('./join.ts')).replaceCommand()],
  ['nodes', async () => (await import('./nodes.ts')).nodesCommand()],
  ['run', async () => (await import('./run.ts')).runCommand()],
  ['check', async () => (await import('./check.ts')).checkCommand()],
  ['reload', async () => (await import('./reload.ts')).reloadCommand()],
  ['maintenance', async () => (await import('./maintenance.ts')).maintenanceCommand()],
  ['status', async () => (await import('./status.ts')).statusCommand()],
  ['token', async () => (await import('./token.ts')).tokenCommand()],
  ['adopt', async () => (await import('./adopt.ts')).adoptCommand()],
  ['reclone', async () => (await import('./reclone.ts')).recloneCommand()],
  ['verify', async () => (await import('./verify.ts')).verifyCommand()],
  ['backup', async () => (await import('./backup.ts')).backupCommand()],
  ['restore', async () => (await import('./restore.ts')).restoreCommand()],
  ['leave', async () => (await import('./leave.ts')).leaveCommand()],
  ['dev', async () => (await import('./dev.ts')).devCommand()],
]);

/** The program `pgmm`. If `name` is a command, only that one is loaded, as loading all of them takes a second. */
export async function loadProgram(name = ''): Promise<Command> {
  const program = new Command('pgmm')
    .description('make ordinary PostgreSQL servers one database that is writable on every node')
    .version('0.1.0');
  const named = COMMANDS.get(name);
  for (const load of named === undefined ? COMMANDS.values() : [named]) program.addCommand(await load());
  return program;
}
