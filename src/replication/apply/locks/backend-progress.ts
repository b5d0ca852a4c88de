import type { ControlClient } from '../../../postgres/control-client.ts';

/** Reads /proc/PID/stat of each backend through PostgreSQL; see proc_pid_stat(5). NULL if the server has no /proc. */
const STAT = `SELECT pid, pg_catalog.pg_read_file('/proc/' || pid || '/stat', 0, 4096, true) AS stat
FROM pg_catalog.unnest($1::pg_catalog.int4[]) pid`;

/** Returns utime + stime. Fields are counted from the last ")", because the command name can contain any character. */
function processorTime(stat: string): number {
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return Number(fields[11]) + Number(fields[12]);
}

/** Detects whether backends make progress in a long statement, by checking that their CPU time increases. */
export class BackendProgress {
  #before: ReadonlyMap<number, number> = new Map();

  /** Returns the PIDs that have used CPU time since the previous call. */
  async poll(client: ControlClient, pids: readonly number[]): Promise<ReadonlySet<number>> {
    const { rows } = await client.ask<{ pid: number; stat: string | null }>({
      name: 'pgmm_at_work',
      text: STAT,
      values: [pids],
    });
    const times = new Map(rows.flatMap(({ pid, stat }) => (stat === null ? [] : [[pid, processorTime(stat)]])));
    const before = this.#before;
    this.#before = times;
    return new Set(pids.filter((pid) => (times.get(pid) ?? 0) > (before.get(pid) ?? Infinity)));
  }
}
