import type { IncomingMessage, RequestOptions } from 'node:http';
import { text } from 'node:stream/consumers';
import clients from 'follow-redirects';

export interface HttpAnswer {
  readonly status: number;
  readonly body: string;
}

/** Sends a request without a body. `fetch` would refuse ports such as 6000, and slow down the start of a command. */
export async function httpRequest(
  url: URL,
  options: Pick<RequestOptions, 'method' | 'headers' | 'signal'>,
): Promise<HttpAnswer> {
  const client = url.protocol === 'https:' ? clients.https : clients.http;
  const message = await new Promise<IncomingMessage>((resolve, reject) => {
    client
      .request(url, { ...options, agent: false }, resolve)
      .on('error', reject)
      .end();
  });
  return { status: message.statusCode ?? 0, body: await text(message) };
}

/** Describes why `httpRequest` has failed. A timeout's reason is in `cause`. Several addresses give no message. */
export function requestFailure(error: unknown): string {
  const { message, cause, code } = error as NodeJS.ErrnoException;
  return cause instanceof Error ? cause.message : message || String(code);
}
