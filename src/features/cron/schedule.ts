const INTERVAL = /^\s*(\d+)\s*seconds?\s*$/i;
const FULL_HOUR = /^\s*@(?:hourly|daily|midnight|weekly|monthly|yearly|annually)/;
const MINUTES = /^(?:(\d+)|(?:\*|(\d+)-(\d+))(?:\/(\d+))?)$/;

/** Whether a schedule may start a job in this minute of an hour. An unknown notation may do so in any. */
function mayStartIn(schedule: string, minute: number): boolean {
  const field = FULL_HOUR.test(schedule) ? '0' : schedule.trim().split(/\s/)[0];
  return field.split(',').some((item) => {
    const parts: (string | undefined)[] | null = MINUTES.exec(item);
    if (parts === null) return true;
    const [, only, first = only ?? '0', last = only ?? '59', step = '1'] = parts;
    return minute >= Number(first) && minute <= Number(last) && (minute - Number(first)) % Number(step) === 0;
  });
}

/**
 * Returns the time that identifies the run which a scheduler starts `now`, even if it is up to an hour late. Times are
 * in seconds since 1970. `minute` is the present minute of the hour, in the scheduler's time zone.
 */
export function dueTime(schedule: string, now: number, minute: number): number {
  const interval = Number(INTERVAL.exec(schedule)?.[1]);
  if (interval > 0) return now - (now % interval);
  const delays = Array.from({ length: 60 }, (_, delay) => delay);
  const delay = delays.find((one) => mayStartIn(schedule, (minute - one + 60) % 60)) ?? 0;
  return now - (now % 60) - delay * 60;
}
