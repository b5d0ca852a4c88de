import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import pg from 'pg';
import { chromium, type Browser, type BrowserContextOptions, type Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { has } from '../support/programs.ts';
import { waitFor } from '../support/wait-for.ts';

/** `PGMM_SCREENSHOTS=docs/images` renews the pictures of docs/how-to/monitoring.md. */
const SCREENSHOTS = process.env['PGMM_SCREENSHOTS'];
const PATIENCE = { timeoutMs: 30_000 };

describe.runIf(has('chromium'))('the status page in Chromium', () => {
  /** Script errors, violations of the Content Security Policy, and requests to any host other than the node. */
  const complaints: string[] = [];
  let cluster: TestCluster;
  let browser: Browser;
  let clients: pg.Client[];
  let desk: Page;
  let phone: Page;

  async function open(node: number, options: BrowserContextOptions): Promise<Page> {
    const { origin } = new URL(cluster.node(node).metrics);
    const page = await browser.newPage(options);
    page.on('pageerror', (error) => complaints.push(error.message));
    page.on('console', (message) => message.text().includes('Content Security') && complaints.push(message.text()));
    page.on('request', (request) => new URL(request.url()).origin !== origin && complaints.push(request.url()));
    await page.goto(origin);
    await shows(page, '#state', /Writes are accepted/);
    return page;
  }

  async function shows(page: Page, selector: string, text: RegExp): Promise<void> {
    const probe = async (): Promise<true> => {
      expect(await page.innerText(selector)).toMatch(text);
      return true;
    };
    await waitFor(`${selector} shows ${String(text)}`, probe, PATIENCE);
  }

  /** Writes through node 1 until its plot of commits has grown by `points` points. */
  async function writeFor(points: number): Promise<void> {
    const drawn = async (): Promise<number> =>
      (await desk.locator('figure path').first().getAttribute('d'))!.split(/[LM]/).length;
    const wanted = (await drawn()) + points;
    const probe = async (): Promise<boolean> => {
      await clients[0].query('UPDATE accounts SET balance = balance + 1');
      return (await drawn()) >= wanted && /commits: [1-9]/.test(await desk.innerText('#plots'));
    };
    await waitFor('the plot shows commits', probe, PATIENCE);
  }

  beforeAll(async () => {
    cluster = await (await startCluster({ withoutLease: true, relays: false })).ready();
    clients = [1, 2].map((node) => new pg.Client(cluster.node(node).uri));
    for (const client of clients) await client.connect();
    await clients[0].query('SET synchronous_commit = remote_apply');
    await clients[0].query(
      'CREATE TABLE accounts (id int PRIMARY KEY, balance int); INSERT INTO accounts VALUES (1, 0)',
    );
    const executablePath = execFileSync('sh', ['-c', 'command -v chromium'], { encoding: 'utf8' }).trim();
    browser = await chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic'] });
    desk = await open(1, { colorScheme: 'light', viewport: { width: 900, height: 1000 } });
    phone = await open(1, { colorScheme: 'dark', viewport: { width: 360, height: 740 }, isMobile: true });
  });
  afterAll(async () => {
    await Promise.all(clients.map((client) => client.end()));
    await cluster.stop();
    await browser.close();
  });

  it('shows members, the leader, commits as they happen, and the table of a conflict', async () => {
    await shows(desk, '#nodes', /(member.*){3}/s);
    await shows(desk, '#nodes', /leader/);
    await shows(desk, '#nodes', /(pgmm \d.*PostgreSQL 1\d.*){3}/s);
    await shows(desk, '#nodes', /1 from 127\.0\.0\.1/);
    await writeFor(SCREENSHOTS === undefined ? 1 : 25);
    await clients[0].query('BEGIN; UPDATE accounts SET balance = 1');
    await clients[1].query('UPDATE accounts SET balance = 2');
    await expect(clients[0].query('COMMIT')).rejects.toMatchObject({ code: '40001' });
    await clients[0].query('ROLLBACK');
    await shows(desk, '#conflicts', /accounts in postgres\s+clients of this node lost \d+ conflict/);
  });

  it('follows a node that is killed and comes back', async () => {
    await waitFor('node 3 has samples to send', async () => {
      const status = await fetch(new URL('/status?brief&history', cluster.node(3).metrics));
      return ((await status.json()) as { history: unknown[] }).history.length > 2;
    });
    const own = await open(3, {});
    // The node has sent the points from before the page was opened.
    expect((await own.locator('figure path').first().getAttribute('d'))!.split(/[LM]/).length).toBeGreaterThan(2);
    await cluster.dev('kill', '3');
    await shows(own, '#state', /This node does not answer/);
    await shows(desk, 'figure:last-of-type', /node 3: unknown/);
    expect(await own.innerText('#nodes')).not.toMatch(/member|leader/);
    expect(await own.locator('.good').count()).toBe(0);
    for (const page of [desk, phone]) {
      await shows(page, '#nodes tr:last-child', /excluded, no answer/);
      await shows(page, '#events', /Node 3 was excluded/);
      await shows(page, '#advice', /node 3/i);
      await shows(page, '#advice code', /^sudo systemctl start postgresql pgmm$/);
      await shows(page, '#state', /Writes are accepted: 2 of 3 nodes/);
    }
    await writeFor(SCREENSHOTS === undefined ? 1 : 15);
    if (SCREENSHOTS !== undefined)
      for (const [name, page] of Object.entries({ desk, phone }))
        await page.screenshot({ path: join(SCREENSHOTS, `status-${name}.png`) });
    await cluster.dev('start', '3');
    await shows(own, '#state', /Writes are accepted/);
    await shows(desk, '#nodes tr:last-child', /member/);
  });

  it('fits a phone, follows the color scheme, and loads no external resource', async () => {
    expect(await phone.evaluate('document.documentElement.scrollWidth')).toBe(360);
    const background = 'getComputedStyle(document.body).backgroundColor';
    expect(await phone.evaluate(background)).toBe('rgb(20, 23, 26)');
    expect(await desk.evaluate(background)).toBe('rgb(255, 255, 255)');
    expect(complaints).toEqual([]);
  });
});
