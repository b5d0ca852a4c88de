import { existsSync, readFileSync } from 'node:fs';
import { PROTOCOL_VERSION } from '../commit/core/protocol-version.ts';

/** Identifies a program. */
export interface Build {
  readonly version: string;
  readonly commit: string;
  /** The highest protocol version that the program can read. */
  readonly protocolVersion: number;
}

/** packaging/record-commit.mjs writes this file. It is absent if the program runs from its sources. */
const COMMIT_FILE = new URL('../commit.txt', import.meta.url);

export const BUILD = {
  /** This must match package.json. */
  version: '0.11.0',
  commit: existsSync(COMMIT_FILE) ? readFileSync(COMMIT_FILE, 'utf8').trim() : 'unknown',
  protocolVersion: PROTOCOL_VERSION,
} as const satisfies Build;

export function describeBuild({ version, commit, protocolVersion }: Build = BUILD): string {
  return `${version} (commit ${commit}, protocol ${protocolVersion})`;
}
