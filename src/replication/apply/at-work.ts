import type { ControlClient } from '../../postgres/control-client.ts';

/** What the kernel tells of a process ("proc_pid_stat"), as PostgreSQL itself sees it; NULL where it has no /proc. */
const STAT = `SELECT pid, pg_catalog.pg_read_file('/proc/' || pid || '/stat', 0, 4096, true) AS stat FROM pg_catalog.unnest($1::pg_catalog.int4[]) pid`;

/** Behind the name of the program, in which anything can stand: the time in the process and in the kernel for it. */
function processorTime(stat: string): number {
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return Number(fields[11]) + Number(fields[12]);
}

/** Tells of backends whether they get on with a statement that takes long: one that hangs uses no processor time. */
export class BackendsAtWork {
  #before: ReadonlyMap<number, number> = new Map();

  /** Those of them that have used some since they were last asked about. */
  async look(client: ControlClient, pids: readonly number[]): Promise<ReadonlySet<number>> {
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
