import { needBehind, type Need, type TestedEvent } from '../cluster/core/health/shortages.ts';
import type { Config } from '../config/schema.ts';
import { connect } from '../postgres/connect.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { asPgError } from '../postgres/errors.ts';
import { FailureLog } from '../runtime/failure-log.ts';
import type { Logger } from '../runtime/log.ts';

/** Counting is safer than preparing, after which a crash of the proxy would leave a prepared transaction behind. */
const PREPARED_LIMIT = `SELECT current_setting('max_prepared_transactions') AS most
  WHERE (SELECT count(*) FROM pg_prepared_xacts) >= current_setting('max_prepared_transactions')::int`;

/** Advisory locks always use the shared lock table. The first key spells "pgmm". */
const TAKE_LOCKS = 'SELECT count(pg_try_advisory_xact_lock_shared(1885826413, i)) FROM generate_series(1, 32) i';

const TABLESPACES = "SELECT quote_ident(spcname) AS name FROM pg_tablespace WHERE spcname <> 'pg_global'";
/** With the smallest work_mem, the function's rows go to a temporary file of about 300 kB. */
const WRITE_FILE = 'SELECT count(*) FROM generate_series(1, 20000)';

const SETTINGS = { work_mem: '64kB', temp_file_limit: '-1', log_temp_files: '-1', statement_timeout: '10s' };

/** Each test returns the evidence of a shortage, or fails with it. None changes the database. */
const TESTS: Readonly<Record<Need, (client: ControlClient) => Promise<string | undefined>>> = {
  prepared: async (client) => {
    const limit = (await client.ask<{ most: string }>(PREPARED_LIMIT)).rows.at(0);
    return limit && `pg_prepared_xacts lists ${limit.most} transactions`;
  },
  locks: (client) => client.ask(TAKE_LOCKS).then(() => undefined),
  disk: async (client) => {
    for (const { name } of (await client.ask<{ name: string }>(TABLESPACES)).rows) {
      await client.ask("SELECT set_config('temp_tablespaces', $1, false)", [name]);
      await client.ask(WRITE_FILE);
    }
    return undefined;
  },
  writes: (client) => client.ask('SELECT pg_current_xact_id()').then(() => undefined),
};

/** Returns a function that tests a need of the local server. */
export function needTests(config: Config, log: Logger): (need: Need) => Promise<TestedEvent> {
  const failures = new FailureLog(log, 'could not test PostgreSQL for a shortage');
  return (need) => testNeed(config, failures, need);
}

/**
 * Tests whether the local server has a need. Never rejects. An error that the lack of this need does not explain is no
 * evidence: other parts of the proxy handle a server that is down.
 */
async function testNeed(config: Config, failures: FailureLog, need: Need): Promise<TestedEvent> {
  let evidence: string | undefined;
  try {
    const client = await connect(config, config.databases[0], 'pgmm health', SETTINGS);
    evidence = await TESTS[need](client).finally(() => client.end());
  } catch (error) {
    const { sqlstate, message } = asPgError(error);
    if (needBehind({ sqlstate, message }) === need) evidence = message;
    else failures.add(error, { need });
  }
  return { type: 'tested', need, evidence };
}
