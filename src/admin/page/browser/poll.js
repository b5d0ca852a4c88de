// Polls /status while the page is visible.

/** @typedef {Status & { history?: ReturnType<import('../../history.ts').History['list']> }} StatusWithHistory */

/** Milliseconds. */
const POLL_INTERVAL = 1000;
const POLL_TIMEOUT = 3000;

let answeredAt = Date.now();
let timer = 0;
let isPolling = false;

async function fetchStatus() {
  const path = lastCounters === undefined ? 'status?brief&history' : 'status?brief';
  const response = await fetch(path, { signal: AbortSignal.timeout(POLL_TIMEOUT) });
  if (!response.ok) throw new Error(await response.text());
  /** @type {unknown} */
  const body = await response.json();
  return /** @type {StatusWithHistory} */ (body);
}

async function poll() {
  window.clearTimeout(timer);
  if (document.hidden || isPolling) return;
  isPolling = true;
  try {
    const status = await fetchStatus();
    answeredAt = Date.now();
    const now = performance.now();
    for (const past of status.history ?? []) remember({ ...past, startedAt: status.startedAt }, now - past.ageMs);
    const nodes = dataNodes(status).map(({ id, reachable, lag }) => ({
      id,
      lag: reachable && status.leader !== null ? lag : null,
    }));
    remember({ ...status, nodes }, now);
    showStatus(status);
  } catch (error) {
    showFailure(error, Date.now() - answeredAt);
  }
  isPolling = false;
  for (const draw of plots) draw(performance.now());
  timer = window.setTimeout(() => void poll(), POLL_INTERVAL);
}

document.addEventListener('visibilitychange', () => {
  // A hidden page does not poll, so its content would be stale when it is shown again.
  if (!document.hidden) showUnknown();
  void poll();
});
void poll();
