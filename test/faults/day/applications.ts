import { randomBytes } from 'node:crypto';
import type pg from 'pg';
import { waitFor } from '../../support/wait-for.ts';
import { later } from '../nemesis.ts';
import type { Duty } from './duty.ts';

export const SCHEMA = [
  'CREATE TABLE document (id serial PRIMARY KEY, content bytea NOT NULL, checksum text NOT NULL)',
  'CREATE TABLE report (id serial PRIMARY KEY, total bigint NOT NULL)',
  'CREATE TABLE message (id int PRIMARY KEY)',
];

/** A short session that reads and sometimes writes. It disconnects cleanly, during a transaction, or during a reply. */
export const visitor: Duty = {
  name: 'visitor',
  pause: 20,
  round: async ({ rng, connect }) => {
    const client = await connect();
    await client.query('SELECT count(*) FROM account');
    const manner = rng.below(4);
    if (manner === 0) return;
    await client.query('BEGIN');
    await client.query('INSERT INTO report (total) VALUES (-1)');
    if (manner === 1) await client.query('ROLLBACK');
    const { stream } = (client as unknown as { connection: { stream: { destroy(): void } } }).connection;
    if (manner === 3) client.query("SELECT repeat('long', 5000000)").catch(() => undefined);
    if (manner > 1) stream.destroy();
  },
};

/** Writes incompressible rows of several megabytes. */
export const documents: Duty = {
  name: 'documents',
  pause: 500,
  round: async ({ rng, connect }) => {
    const client = await connect();
    const content = randomBytes(100_000 + rng.below(8_000_000));
    const { rows } = await client.query<{ id: number }>(
      'INSERT INTO document (content, checksum) VALUES ($1::bytea, md5($1::bytea)) RETURNING id',
      [content],
    );
    await client.query(
      'UPDATE document SET content = substr(content, 2), checksum = md5(substr(content, 2)) WHERE id = $1',
      [rows[0].id],
    );
    await client.query('DELETE FROM document WHERE id < $1 - 20', [rows[0].id]);
  },
};

/** Computes in temporary tables, and keeps the result. */
export const reports: Duty = {
  name: 'reports',
  pause: 200,
  round: async ({ connect }) => {
    const client = await connect();
    await client.query('CREATE TEMP TABLE part AS SELECT id, balance FROM account');
    await client.query('BEGIN');
    await client.query('CREATE TEMP TABLE sums (total bigint) ON COMMIT DROP');
    await client.query('INSERT INTO sums SELECT sum(balance) FROM part');
    await client.query('INSERT INTO report (total) SELECT total FROM sums');
    await client.query('COMMIT');
    await client.query('DROP TABLE part');
  },
};

/**
 * One session sends notifications with its writes, and a session on the next node listens. Every notification of an
 * acknowledged commit must arrive once and in order.
 */
export function messages(wrong: (what: string) => void): Duty {
  let next = 0;
  return {
    name: 'messages',
    pause: 300,
    round: async ({ node, connect }) => {
      const listener = await connect({ node: (node % 3) + 1 });
      const sender = await connect();
      const channel = `news_${node}`;
      const received: number[] = [];
      const session = { isEnded: false };
      listener.on('notification', ({ payload }) => received.push(Number(payload)));
      listener.on('end', () => (session.isEnded = true));
      await listener.query(`LISTEN ${channel}`);
      const sent: number[] = [];
      for (let i = 0; i < 5; i++) {
        const id = ++next;
        await sender.query('BEGIN');
        await sender.query('INSERT INTO message VALUES ($1)', [id]);
        await sender.query('SELECT pg_notify($1, $2)', [channel, String(id)]);
        await sender.query('COMMIT');
        sent.push(id);
      }
      // As on a single server, a terminated session receives no more notifications.
      await waitFor('what was sent is heard', () => session.isEnded || received.length >= sent.length, {
        timeoutMs: 60_000,
        describe: () => ({ sent, heard: received }),
      });
      if (!session.isEnded && received.join() !== sent.join()) wrong(`of ${sent.join()} came ${received.join()}`);
    },
  };
}

/** Waits for an advisory lock for which sessions on all nodes compete. */
export const locks: Duty = {
  name: 'locks',
  pause: 300,
  round: async ({ rng, connect }) => {
    const client: pg.Client = await connect();
    await client.query('SELECT pg_advisory_lock(17)');
    await later(rng.between(0, 50));
    await client.query('SELECT pg_advisory_unlock(17)');
  },
};
