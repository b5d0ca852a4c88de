/** A program with only the `dev` commands, for the playground's own tests, in which the proxies are stubs. */
import { Command } from 'commander';
import { devCommand } from '../../src/cli/dev.ts';

await new Command('pgmm').addCommand(devCommand()).parseAsync();
