import { get, type IncomingMessage } from 'node:http';
import { text } from 'node:stream/consumers';

export interface HttpAnswer {
  readonly status: number;
  readonly body: string;
}

/** Sends a GET request. Only HTTPS and redirects use `fetch`, whose first call slows down a short command. */
export async function httpGet(
  path: string,
  base: string,
  headers: Record<string, string>,
  signal: AbortSignal,
): Promise<HttpAnswer> {
  const url = new URL(path, base);
  if (url.protocol === 'http:') {
    const message = await new Promise<IncomingMessage>((resolve, reject) => {
      get(url, { headers, signal, agent: false }, resolve).on('error', reject);
    });
    const body = await text(message);
    if (message.headers.location === undefined) return { status: message.statusCode ?? 0, body };
  }
  const response = await fetch(url, { headers, signal });
  return { status: response.status, body: await response.text() };
}
