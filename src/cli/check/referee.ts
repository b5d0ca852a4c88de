import type { Config } from '../../config/schema.ts';
import { nameOf, RefereeConnection, RefereeRefused } from '../../consensus/referee/connection.ts';
import { failed, ok, warning } from './result.ts';
import type { CheckResult } from './result.ts';

/** Checks that the referee, a Redis server that provides the third vote, is reachable and stores votes durably. */
export async function checkReferee({ referee }: Pick<Config, 'referee'>): Promise<CheckResult[]> {
  if (referee === undefined) return [];
  const name = nameOf(referee.url);
  try {
    (await RefereeConnection.open(referee)).close('checked');
    return [ok('referee', `${name} stores votes durably`)];
  } catch (error) {
    const { message } = error as Error;
    if (error instanceof RefereeRefused) return [failed('referee', `${name}: ${message}`, error.fix)];
    // This is only a warning, because the two nodes do not need the referee while both are running.
    return [warning('referee', `${name}: ${message}`, 'Start Redis there, open its port, or correct referee.url.')];
  }
}
