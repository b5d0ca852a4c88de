import { Option } from 'commander';
import { DEFAULT_CONFIG_FILE } from '../runtime/command-text.ts';

export const configOption = (description = 'configuration file'): Option =>
  new Option('--config <file>', description).default(DEFAULT_CONFIG_FILE, DEFAULT_CONFIG_FILE);
