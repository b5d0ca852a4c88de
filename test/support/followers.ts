import type pg from 'pg';
import type { Fixture } from './fixture.ts';

/** Whether the node's /follower reports that it is a follower, and serves reads. */
export async function isFollowing({ cluster }: Fixture, node: number): Promise<boolean> {
  const url = new URL('/follower', cluster.node(node).metrics);
  // The timeout is for a paused proxy, whose port accepts the connection but never replies.
  const response = await fetch(url, { signal: AbortSignal.timeout(2000) }).catch(() => undefined);
  return response?.status === 200;
}

/** Makes the later statements of a follower's client wait for what node 1 shows now. */
export async function catchUp(fixture: Fixture, client: pg.Client): Promise<void> {
  const { rows } = await fixture.on(1, 'SELECT multimaster.token()');
  await client.query(`SET multimaster.read_after = '${String(rows[0]['token'])}'`);
}
