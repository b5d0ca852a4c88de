import { createHash, createHmac, timingSafeEqual } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import type { Config } from '../config/schema.ts';

/**
 * Derives the admin token from the cluster's secret, so that the token is the same on all nodes and needs no file. The
 * token gives access to the admin port only.
 */
export const adminToken = (secret: string): string =>
  createHmac('sha256', secret).update('pgmm admin token').digest('hex');

/** Returns the token that other machines must present for `path`, or undefined if `admin.access` requires none. */
export const requiredToken = ({ admin: { access }, cluster }: Config, path: string): string | undefined =>
  access === 'open' || (access === 'metrics' && path === '/metrics') ? undefined : adminToken(cluster.secret);

const LOOPBACK = ['127.0.0.1', '::ffff:127.0.0.1', '::1'];
const digest = (text: string): Buffer => createHash('sha256').update(text).digest();

/** Whether a request comes from this machine. */
export const isLocal = ({ socket: { remoteAddress, localAddress } }: IncomingMessage): boolean =>
  remoteAddress !== undefined && [localAddress, ...LOOPBACK].includes(remoteAddress);

/** Whether a request carries the token, either as a bearer token or as the password of Basic authentication. */
export function hasToken({ headers }: IncomingMessage, token: string): boolean {
  const found = /^(bearer|basic) +(\S+)$/i.exec(headers.authorization ?? '');
  if (found === null) return false;
  const [, scheme, value] = found;
  const isBearer = scheme.toLowerCase() === 'bearer';
  const given = isBearer
    ? value
    : Buffer.from(value, 'base64')
        .toString()
        .replace(/^[^:]*:/, '');
  return timingSafeEqual(digest(given), digest(token));
}
