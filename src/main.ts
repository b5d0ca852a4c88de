#!/usr/bin/env node
import { Command } from 'commander';
import { adoptCommand } from './cli/adopt.ts';
import { backupCommand } from './cli/backup.ts';
import { checkCommand } from './cli/check.ts';
import { devCommand } from './cli/dev.ts';
import { initCommand } from './cli/init.ts';
import { joinCommand, replaceCommand } from './cli/join.ts';
import { leaveCommand } from './cli/leave.ts';
import { maintenanceCommand } from './cli/maintenance.ts';
import { nodesCommand } from './cli/nodes.ts';
import { recloneCommand } from './cli/reclone.ts';
import { reloadCommand } from './cli/reload.ts';
import { restoreCommand } from './cli/restore.ts';
import { runCommand } from './cli/run.ts';
import { statusCommand } from './cli/status.ts';
import { tokenCommand } from './cli/token.ts';
import { verifyCommand } from './cli/verify.ts';

/** The program `pgmm`: one command per file of cli/. */
const program = new Command('pgmm')
  .description('makes ordinary PostgreSQL servers behave as one database that can be written on every node')
  .version('0.1.0')
  .addCommand(initCommand())
  .addCommand(joinCommand())
  .addCommand(replaceCommand())
  .addCommand(nodesCommand())
  .addCommand(runCommand())
  .addCommand(checkCommand())
  .addCommand(reloadCommand())
  .addCommand(maintenanceCommand())
  .addCommand(statusCommand())
  .addCommand(tokenCommand())
  .addCommand(adoptCommand())
  .addCommand(recloneCommand())
  .addCommand(verifyCommand())
  .addCommand(backupCommand())
  .addCommand(restoreCommand())
  .addCommand(leaveCommand())
  .addCommand(devCommand());

try {
  await program.parseAsync();
} catch (error) {
  // What a command could not do is said in its message; where in the program that was is of use for a mistake of the program's only.
  const isMistake = !(error instanceof Error) || error instanceof TypeError || error instanceof RangeError;
  console.error(isMistake ? error : `pgmm: ${error.message}`);
  process.exitCode = 1;
}
